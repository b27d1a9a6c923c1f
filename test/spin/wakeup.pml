/*
 * The wake-ups of a queue: two jobs come one after the other, two waiters sleep. A wake-up is for one waiter.
 * One of three things may go wrong once: a waiter that took the ticket dies, or one that sleeps, woken or not, goes away (its wait is
 * over, it is cancelled).
 *
 *	- a waiter registers before it looks, so what comes after its look wakes it;
 *	- a transaction wakes a waiter after a commit that made tickets, and after a rollback that released some;
 *	- a waiter that was woken and leaves without a ticket wakes the next.
 *
 * Variants: LOOK_FIRST, COMMIT_ONLY, KEEPS_WAKEUP each drop one of them.
 */
#define NOBODY 9

bit ready;			/* the ticket is there */
byte holder = NOBODY;	/* who has taken it in an open transaction */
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
