/*
 * Cancellation propagates from a parent to its child and grandchild. Job 0 spawns job 1, which may
 * spawn job 2. Each job can finish on its own or be locked by other transactions. The scheduler can
 * crash between any two steps.
 *
 *	- locked[i] records who has locked job i's row or ticket.
 *	- members[i] and itself[i] are the committed jobq_internal.unresolved rows with cancels set,
 *	  with and without from_job respectively.
 *
 * Rules, with the option that disables each one:
 *	- spawn keeps the parent locked until commit (SPAWN_DOES_NOT_LOCK), and cancellation locks a
 *	  job before looking for its children (LOOKS_FIRST).
 *	- The scheduler deletes a row in the same commit that processes it (DELETES_EARLY).
 *	- A locked member gets its own row (FORGETS_LOCKED).
 *	- The scheduler also looks for children of finished members (STOPS_AT_ENDED).
 */
#define N 3

/* Job states */
#define NOT_YET 0
#define LIVE 1
#define ENDED 2
#define CANCELLED 3

byte state[N], over;
bit locked[N], members[N], itself[N];
bit crashes = 1;
hidden byte LOST;

#define lock(i) atomic { !locked[i] -> locked[i] = 1 }
#define HAS_CHILD(i) ((i) + 1 < N -> state[(i) + 1] != NOT_YET : 0)
#define WORK (members[0] || members[1] || itself[1] || itself[2])

/* The worker running job i may spawn job i + 1, and may then complete job i. */
proctype Worker(byte i)
{
	bit live;

	if
	:: state[i] != NOT_YET ->
#ifndef SPAWN_DOES_NOT_LOCK
		lock(i);
#endif
		live = state[i] == LIVE;
		d_step {
			if :: live -> state[i + 1] = LIVE :: else fi;
#ifndef SPAWN_DOES_NOT_LOCK
			locked[i] = 0
#endif
		};
		if
		:: atomic { i > 0 && !locked[i] && state[i] == LIVE -> state[i] = ENDED }
		:: skip
		fi
	:: skip
	fi;
	over++
}

proctype Canceller()
{
	bit has_child;
	byte last, i;
	bit busy;

#ifdef LOOKS_FIRST
	has_child = HAS_CHILD(0);
	lock(0);
#else
	lock(0);
	has_child = HAS_CHILD(0);
#endif
	/* Descend the job tree until we hit a locked job or the per-commit limit. */
	do
	:: atomic { has_child && !locked[last + 1] -> last++; locked[last] = 1 };
		has_child = HAS_CHILD(last)
	:: atomic { has_child && locked[last + 1] -> busy = 1 }; break
	:: break
	od;
	atomic {
		if :: busy -> itself[last + 1] = 1 :: else -> members[last] = has_child fi;
		do
		:: i <= last ->
			if :: state[i] == LIVE -> state[i] = CANCELLED :: else fi;
			locked[i] = 0;
			i++
		:: else -> break
		od;
		skip
	};
	over++
}

proctype Scheduler()
{
	byte i;
	bit by_parent, has_child, got;

	do
	:: atomic {
			if
			:: members[0] -> i = 1; by_parent = 1
			:: members[1] -> i = 2; by_parent = 1
			:: itself[1] -> i = 1; by_parent = 0
			:: itself[2] -> i = 2; by_parent = 0
			fi;
#ifdef DELETES_EARLY
			if :: by_parent -> members[i - 1] = 0 :: else -> itself[i] = 0 fi
#endif
		};
		d_step { got = !locked[i]; locked[i] = 1 };
		has_child = HAS_CHILD(i);
#ifdef STOPS_AT_ENDED
		has_child = has_child && state[i] == LIVE;
#endif
		if
		:: d_step { crashes -> crashes = 0; if :: got -> locked[i] = 0 :: else fi }
		:: d_step {
				if :: by_parent -> members[i - 1] = 0 :: else -> itself[i] = 0 fi;
				if
				:: got ->
					if :: state[i] == LIVE -> state[i] = CANCELLED :: else fi;
					members[i] = members[i] || has_child;
					locked[i] = 0
				:: else ->
#ifndef FORGETS_LOCKED
					itself[i] = 1
#endif
				fi
			}
		fi
	:: atomic { over == 3 && !WORK -> break }
	od;
	assert(LOST || (state[1] != LIVE && state[2] != LIVE))
}

init
{
	atomic { state[0] = LIVE; run Worker(0); run Worker(1); run Canceller(); run Scheduler() }
}
