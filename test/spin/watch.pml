/*
 * A job with no history finishes in a previously unwatched queue while others name it in "after"
 * (dependency.c). Each of them must either be rejected or discover at commit that the job has
 * finished. dependencies.pml models what the commit does next.
 *
 *	- Ender finishes the job, and stores the outcome only if the job may be named.
 *	- Own enqueues another job in the queue and gives it a dependent in the same transaction.
 *	- A Namer checks the job, watches the queue, and commits at any later time.
 *
 * Variants: LOOKS_ONCE, ONLY_FIRST_LOOKS_AGAIN, OWN_NOT_COUNTED, KEEPS_ONLY_AT_YES,
 * COUNTS_WATCH_LATE.
 */
#define NOT 1
#define OWN 2
#define ANNOUNCED 3
#define YES 4

byte watched = NOT, ending, watches;
bit live = 1, kept;
hidden byte FORGOTTEN;

active proctype Ender()
{
	byte w;
	bit counted = 1, keeps;

	ending++;
	w = watched;
	if
#ifdef OWN_NOT_COUNTED
	:: w >= OWN -> ending--; counted = 0
#else
	:: w >= ANNOUNCED -> ending--; counted = 0
#endif
	:: else
	fi;
#ifdef KEEPS_ONLY_AT_YES
	keeps = w >= OWN && watched == YES;
#else
	keeps = w >= OWN && watched >= ANNOUNCED;
#endif
	d_step { live = 0; kept = keeps };
	ending = ending - counted
}

active proctype Own()
{
	d_step { if :: watched < OWN -> watched = OWN :: else fi }
}

active [2] proctype Namer()
{
	byte before;
	bit saw_live, waited;

again:
	before = watches;
	saw_live = live;
	waited = 0;
	if
	:: !saw_live -> goto over
	:: else
	fi;
	d_step { if :: watched < ANNOUNCED -> watched = ANNOUNCED :: else fi };
	if
	:: watched == YES
	:: else ->
		ending == 0;
		waited = 1;
#ifdef COUNTS_WATCH_LATE
		watched = YES; watches++
#else
		watches++; watched = YES
#endif
	fi;
	if
#if defined(ONLY_FIRST_LOOKS_AGAIN)
	:: waited -> goto again
#elif !defined(LOOKS_ONCE)
	:: watches != before -> goto again
#endif
	:: else
	fi;
	assert(FORGOTTEN || (live || kept));
over:
	skip
}
