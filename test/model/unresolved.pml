/*
 * The limits of a commit. Ender completes a job that leaves no history. Dependents 0 and 1 wait for it, and Adder adds dependent 2.
 * A commit resolves one dependent, or none if it has reached a limit before, and leaves the rest in jobq.unresolved.
 *
 *	- the scheduler locks the stripe of the job before it searches, because a commit that has left the job to it has locked none;
 *	- a commit that stops in the middle writes where it has stopped;
 *	- the commit that ends the job keeps its outcome.
 *
 * Variants: NO_STRIPE, FORGETS_REST and NO_OUTCOME each drop one of them.
 */
#define N 3

bit ended, kept;		/* committed: the job has ended; jobq.outcome says how */
bit waits[N];			/* committed rows of jobq.dependency */
bit unresolved[N];		/* committed rows of jobq.unresolved, by from_job */
bit stripe;				/* locked; Ender is the only one that would share it */
byte over;
hidden byte LOST, WRONG;

#define lock() atomic { !stripe -> stripe = 1 }

/* With one snapshot: finds the first dependent from an id on, and the next one. N: none. */
inline resolve(from, first, rest)
{
	d_step {
		first = from;
		do :: first < N && !waits[first] -> first++ :: else -> break od;
		rest = (first < N -> first + 1 : N);
		do :: rest < N && !waits[rest] -> rest++ :: else -> break od
	}
}

inline commit(first, rest)
{
	if :: first < N -> waits[first] = 0 :: else fi;
#ifndef FORGETS_REST
	if :: rest < N -> unresolved[rest] = 1 :: else fi
#endif
}

inline end_job()
{
	ended = 1;
#ifndef NO_OUTCOME
	kept = 1
#endif
}

proctype Ender()
{
	byte first, rest;

	if
	:: lock(); resolve(0, first, rest); d_step { commit(first, rest); end_job(); stripe = 0 }
	:: d_step { unresolved[0] = 1; end_job() }
	:: skip /* it is rolled back */
	fi;
	over++
}

proctype Adder()
{
	bit seen;

	if
	:: lock();
		d_step { seen = ended; assert(WRONG || !seen || kept) };
		d_step { waits[2] = !seen; stripe = 0 }
	:: d_step { waits[2] = 1; unresolved[2] = 1 }
	fi;
	over++
}

proctype Scheduler()
{
	byte from, first, rest;

	do
	:: atomic {
			if
			:: unresolved[0] -> from = 0
			:: unresolved[1] -> from = 1
			:: unresolved[2] -> from = 2
			fi;
			/* A row that another commit inserts meanwhile is another row. */
			unresolved[from] = 0
		};
#ifndef NO_STRIPE
		lock();
#endif
		atomic {
			if
			:: ended -> assert(WRONG || kept); resolve(from, first, rest)
			:: else -> first = N; rest = N
			fi
		};
		d_step {
			commit(first, rest);
#ifndef NO_STRIPE
			stripe = 0
#endif
		}
	:: atomic { over == 2 && !unresolved[0] && !unresolved[1] && !unresolved[2] -> break }
	od;
	assert(LOST || (!ended || (!waits[0] && !waits[1] && !waits[2])))
}

init
{
	atomic { waits[0] = 1; waits[1] = 1; run Ender(); run Adder(); run Scheduler() }
}
