/*
 * Models per-commit limits. Ender completes a job that leaves no history. Dependent 0 and possibly
 * dependent 1 wait for that job, and Adder adds dependent 2. A commit resolves one dependent, or
 * none if it has already reached a limit, and leaves the rest in jobq_internal.unresolved.
 *
 *	- The scheduler locks the job's stripe before searching, because the commit that deferred
 *	  the job to it locked no stripe.
 *	- The lock is exclusive, because the scheduler acts for a commit that either finished the
 *	  job or named it.
 *	- A commit that stops partway records where it stopped.
 *	- The commit that finishes the job stores its outcome.
 *	- The scheduler writes the row back if it cannot get a lock, even in a later round when it
 *	  has already changed rows.
 *
 * The variants NO_STRIPE, ONLY_NAMES, ONLY_ENDS, FORGETS_REST, NO_OUTCOME and FORGETS_REFUSED each
 * disable one rule.
 */
#define N 3

bit ended, kept;		/* committed state: the job has finished; its outcome is stored */
bit waits[N];			/* committed rows of jobq_internal.dependency */
bit unresolved[N];		/* committed rows of jobq_internal.unresolved, by from_job */
byte enders, namers;	/* lock holders per mode; an exclusive holder counts in both */
byte over;
hidden byte LOST, WRONG;

#define lock(e, n) atomic { !(e && namers) && !(n && enders) -> enders = enders + e; namers = namers + n }
#define unlock(e, n) enders = enders - e; namers = namers - n

/* The scheduler's lock mode */
#if defined(NO_STRIPE) || defined(ONLY_NAMES)
#define ENDS 0
#else
#define ENDS 1
#endif
#if defined(NO_STRIPE) || defined(ONLY_ENDS)
#define NAMES 0
#else
#define NAMES 1
#endif

/*
 * Using one snapshot, set "first" and "rest" to the first two dependents whose IDs are at least
 * "from". N means that there is no such dependent.
 */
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

/*
 * Defer the work after failing to lock the job. An earlier round may already have changed a
 * dependent's row.
 */
inline refused(from, first)
{
	if :: first < N -> waits[first] = 0 :: else fi;
#ifndef FORGETS_REFUSED
	unresolved[from] = 1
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
	:: lock(1, 0); resolve(0, first, rest); d_step { commit(first, rest); end_job(); unlock(1, 0) }
	:: d_step { unresolved[0] = 1; end_job() }
	:: lock(1, 0); resolve(0, first, rest); atomic { unlock(1, 0) }; d_step { refused(0, first); end_job() }
	:: skip /* rolled back */
	fi;
	over++
}

proctype Adder()
{
	bit seen;

	if
	:: lock(0, 1);
		d_step { seen = ended; assert(WRONG || !seen || kept) };
		d_step { waits[2] = !seen; unlock(0, 1) }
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
			/* We can clear this now, because a concurrent commit would insert a separate row. */
			unresolved[from] = 0
		};
		lock(ENDS, NAMES);
		atomic {
			if
			:: ended -> assert(WRONG || kept); resolve(from, first, rest)
			:: else -> first = N; rest = N
			fi
		};
		if
		:: d_step { commit(first, rest); unlock(ENDS, NAMES) }
		:: atomic { unlock(ENDS, NAMES) }; d_step { refused(from, first) }
		fi
	:: atomic { over == 2 && !unresolved[0] && !unresolved[1] && !unresolved[2] -> break }
	od;
	assert(LOST || (!ended || (!waits[0] && !waits[1] && !waits[2])))
}

init
{
	atomic { waits[0] = 1; if :: waits[1] = 1 :: skip fi; run Ender(); run Adder(); run Scheduler() }
}
