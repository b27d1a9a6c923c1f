/*
 * Models queue wake-ups. Two jobs arrive in sequence while two waiters sleep, and each wake-up goes
 * to one waiter. One of three faults may occur, once: a waiter dies after taking the ticket, or a
 * sleeping waiter leaves (times out or is cancelled), either with or without having been woken.
 *
 *	- A waiter registers before checking the queue, so anything that arrives after the check
 *	  wakes it.
 *	- A transaction wakes a waiter after a commit that created tickets or a rollback that
 *	  released tickets.
 *	- A woken waiter that leaves without a ticket wakes the next waiter.
 *
 * The variants LOOK_FIRST, COMMIT_ONLY and KEEPS_WAKEUP each disable one rule.
 */
#define NOBODY 9

bit ready;			/* a ready ticket exists */
byte holder = NOBODY;	/* waiter with an uncommitted claim on the ticket */
bit registered[2], woken[2];
byte done, trouble = 1;

inline wake()
{
	if
	:: registered[0] && !woken[0] -> woken[0] = 1
	:: registered[1] && !woken[1] -> woken[1] = 1
	:: else
	fi
}

inline leave(w)
{
	registered[w] = 0; woken[w] = 0
}

inline look(w)
{
	atomic { found = ready && holder == NOBODY; if :: found -> holder = w :: else fi }
}

proctype Waiter(byte w)
{
	bit found;

	do
	:: done == 2 -> break
	:: done < 2 ->
#ifdef LOOK_FIRST
		look(w);
		if :: !found -> registered[w] = 1 :: else fi;
#else
		registered[w] = 1;
		look(w);
#endif
		if
		:: found ->
			leave(w);
			if
			:: atomic { trouble > 0 -> trouble--; holder = NOBODY;
#ifndef COMMIT_ONLY
					wake()
#endif
				};
				goto fin
			:: atomic { holder = NOBODY; ready = 0; done++; if :: done == 2 -> woken[0] = 1; woken[1] = 1 :: else fi }
			fi
		:: else ->
			if
			:: atomic { woken[w] -> leave(w) }
			:: atomic { trouble > 0 -> trouble--;
#ifdef KEEPS_WAKEUP
					leave(w)
#else
					if :: woken[w] -> leave(w); wake() :: else -> leave(w) fi
#endif
				};
				goto fin
			:: done == 2 -> skip
			fi
		fi
	od;
fin:
	skip
}

proctype Producer()
{
	byte n;

	do
	:: n < 2 -> atomic { !ready -> ready = 1; wake(); n++ }
	:: else -> break
	od
}

init
{
	atomic { run Waiter(0); run Waiter(1); run Producer() }
}
