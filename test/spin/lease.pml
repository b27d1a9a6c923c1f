/*
 * Two jobs share a lease. Each has a session whose transaction may first store a step, assert the
 * lease or extend it, and may then complete the job or take it out of the lease (fail, release,
 * suspend). A third transaction is a second session for job 0 or, with CANCEL, cancels job 0. The
 * scheduler can expire the lease at any time.
 *
 *	- held[row].by[p] is transaction p's lock on a row. The rows are the two jobs and the lease.
 *	- state[j] is the state in the job row, and ends[j] counts how many times its run was ended.
 *
 * Invariants:
 *	ALONE   No transaction waits for another job's transaction.
 *	ONCE    A run ends only once.
 *	KEPT    A job stays in its lease until any transaction that checked its token has finished.
 *	LASTS   No job expires after a lease extension has returned "ok" for it.
 *	STOPS   A job never waits again after cancel has returned "active" for it.
 *
 * See src/jobs/claims/README.md for the rules, and variants.txt for the option that disables each.
 */
#define LEASE 2
#define THIRD 2
#define SCHEDULER 3
#define JOB_OF(p) (p % 2)

/* Lock modes. Two modes conflict if their sum exceeds 3. */
#define KEY_SHARE 1
#define NO_KEY 2
#define EXCLUSIVE 3

#define ACTIVE 0
#define LEFT 1
#define GONE 2

typedef Locks { byte by[4] };
Locks held[3];
byte state[2], ends[2];
bit expired, in_lease, in_row;	/* in_lease, in_row: where job 0's cancel request is stored */
bit waits_again[2];
/*
 * "expiring" means that the scheduler holds the expiry lock, and "extended" that the latest version
 * of the lease has not expired.
 */
bit expiring, extended;
hidden byte ALONE, ONCE, KEPT, LASTS, STOPS;

#define BLOCKS(q, p, row, mode) (q != p && held[row].by[q] + mode > 3)
#define FREE(p, row, mode) !(BLOCKS(0, p, row, mode) || BLOCKS(1, p, row, mode) || BLOCKS(2, p, row, mode) || BLOCKS(3, p, row, mode))
#define SIBLING_BLOCKS(p, row, mode) (p == 1 -> BLOCKS(0, p, row, mode) || BLOCKS(2, p, row, mode) : BLOCKS(1, p, row, mode))
#define TAKE(p, row, mode) held[row].by[p] = (held[row].by[p] > mode -> held[row].by[p] : mode)
#define UNLOCK(p) held[0].by[p] = 0; held[1].by[p] = 0; held[LEASE].by[p] = 0

inline lock(p, row, mode)
{
	atomic { assert(ALONE || !SIBLING_BLOCKS(p, row, mode)); FREE(p, row, mode) -> TAKE(p, row, mode) }
}

/* Acquire the first lock for a call that leaves the job active, waiting out all other lockers. */
inline lock_in_turn(p, row, mode)
{
	atomic { assert(ALONE || !SIBLING_BLOCKS(p, row, EXCLUSIVE)); FREE(p, row, EXCLUSIVE) -> TAKE(p, row, mode) }
}

/* Record the end of job j's run. Must be called within the commit step. */
inline end_run(j, for_good)
{
	ends[j]++;
	assert(ONCE || ends[j] == 1);
	waits_again[j] = !(for_good);
#ifdef LEAVES_NO_MARK
	state[j] = (for_good -> GONE : ACTIVE);
#else
	state[j] = (for_good -> GONE : LEFT);
#endif
	assert(STOPS || !(waits_again[0] && (in_lease || in_row)))
}

proctype Session(byte p)
{
	byte j = JOB_OF(p);
	bit kept, cancelled;

	cancelled = in_lease;
	if :: expired || state[j] != ACTIVE -> goto out :: else fi;
	if
	:: lock_in_turn(p, j, NO_KEY); kept = state[j] == ACTIVE		/* step */
	:: skip ->														/* assert_lease */
#ifndef ASSERTS_ONLY_LEASE
		lock_in_turn(p, j, KEY_SHARE);
#endif
		kept = state[j] == ACTIVE
	/* extend, which may or may not be enough to prevent expiry */
	:: atomic {
			!expiring && FREE(p, LEASE, NO_KEY) -> TAKE(p, LEASE, NO_KEY);
			if :: extended = 1 :: skip fi
		}
	:: skip
	fi;
	if
	:: skip ->															/* complete */
		lock(p, j, EXCLUSIVE);
#ifdef COMPLETES_NEWEST
		if :: d_step { state[j] != GONE -> end_run(j, 1); UNLOCK(p) } :: else fi
#else
		if :: d_step { state[j] == ACTIVE -> end_run(j, 1); UNLOCK(p) } :: else fi
#endif
	:: skip ->															/* fail */
#ifdef LOCKS_LEASE
		lock(p, LEASE, EXCLUSIVE);
#endif
		lock(p, j, EXCLUSIVE);
#ifndef CHECKS_BEFORE_LOCK
		if :: state[j] != ACTIVE -> goto out :: else fi;
#endif
#ifndef READS_BIT_EARLY
		cancelled = in_lease;
#endif
		d_step { end_run(j, j == 0 && (cancelled || in_row)); UNLOCK(p) }
	:: assert(KEPT || !(kept && waits_again[j]))
	fi;
out:
	atomic { UNLOCK(p) }
}

proctype Canceller()
{
	bit got;

#ifdef CANCEL_WAITS_FOR_LEASE
	lock(THIRD, LEASE, NO_KEY);
#endif
	d_step { got = !(FREE(THIRD, 0, NO_KEY)) && FREE(THIRD, 0, KEY_SHARE) && FREE(THIRD, LEASE, NO_KEY); if :: got -> TAKE(THIRD, LEASE, NO_KEY) :: else fi };
#ifndef CANCEL_LOCKS_NO_JOB
	d_step { got = got && FREE(THIRD, 0, KEY_SHARE); if :: got -> TAKE(THIRD, 0, KEY_SHARE) :: else fi };
#endif
	if
	:: !got -> lock(THIRD, 0, NO_KEY)
	:: d_step { !got && FREE(THIRD, LEASE, NO_KEY) && FREE(THIRD, 0, KEY_SHARE) -> TAKE(THIRD, LEASE, NO_KEY); TAKE(THIRD, 0, KEY_SHARE); got = 1 }
	:: got
	fi;
	if
	:: state[0] == ACTIVE -> d_step { in_lease = got; in_row = !got; assert(STOPS || !waits_again[0]) }
	:: else
	fi;
	d_step { UNLOCK(THIRD) }
}

/* The scheduler never blocks. If it cannot lock a lease or job, it leaves that for later. */
proctype Scheduler()
{
	bit first, second;

	/* If another transaction has locked the lease, acquire the expiry lock instead. */
	if
	:: d_step { FREE(SCHEDULER, LEASE, EXCLUSIVE) -> TAKE(SCHEDULER, LEASE, EXCLUSIVE) }
	:: else ->
#ifndef NO_EXPIRY_LOCK
		expiring = 1;
#endif
	fi;
	if :: extended -> goto out :: else fi;
	d_step { first = FREE(SCHEDULER, 0, EXCLUSIVE); if :: first -> TAKE(SCHEDULER, 0, EXCLUSIVE) :: else fi };
#ifdef EXPIRES_UNLOCKED
	second = 1;
#else
	d_step { second = FREE(SCHEDULER, 1, EXCLUSIVE); if :: second -> TAKE(SCHEDULER, 1, EXCLUSIVE) :: else fi };
#endif
	d_step {
		assert(LASTS || !extended);
		if :: first && state[0] == ACTIVE -> end_run(0, in_lease || in_row) :: else fi;
		if :: second && state[1] == ACTIVE && held[1].by[1] != EXCLUSIVE -> end_run(1, 0) :: else fi;
		expired = first && second && held[LEASE].by[SCHEDULER] != 0;
		UNLOCK(SCHEDULER)
	};
out:
	atomic { expiring = 0; UNLOCK(SCHEDULER) }
}

init
{
	atomic {
		run Session(0); run Session(1); run Scheduler();
#ifdef CANCEL
		run Canceller()
#else
		run Session(THIRD)
#endif
	}
}
