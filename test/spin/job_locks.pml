/*
 * Models two-level job locking (job_lock.c). Two commits each need two jobs in the same stripe, in
 * any lock modes. A small commit takes an intention lock on the stripe and locks the jobs, while a
 * large commit locks only the stripe. Commits with conflicting modes on a job must be mutually
 * exclusive, as the other models assume.
 *
 * Rules, with the option that disables each one:
 *	- A small commit also locks the stripe (NO_INTENTION).
 *	- If it names or resolves a job, its stripe lock conflicts with all large commits
 *	  (WEAK_INTENTION).
 *	- A large commit that names a job locks the stripe exclusively (LARGE_NAMER_SHARES).
 *	- A large commit that only checks a job locks the stripe as if it were finishing the job
 *	  (LARGE_ONLY_CHECKS).
 *	- Jobs are locked in id order (UNSORTED).
 */
#define CHECK 1
#define END 3
#define NAME 5
#define EXCLUSIVE 7
#define CONFLICT(a, b) ((a) != 0 && (b) != 0 && ((a) | (b)) == EXCLUSIVE)

#define STRIPE 2
#define MINE(i) (3 * _pid + (i))
#define OTHER(i) (3 * (1 - _pid) + (i))
#define lock(i, mode) atomic { !CONFLICT(mode, held[OTHER(i)]) -> held[MINE(i)] = mode }
#define choose(m) if :: m = 0 :: m = CHECK :: m = END :: m = NAME :: m = EXCLUSIVE fi

byte held[6], wants[6], inside;
hidden byte TOGETHER;

active [2] proctype Commit()
{
	byte all;
	bit first;

	atomic { choose(wants[MINE(0)]); choose(wants[MINE(1)]); all = wants[MINE(0)] | wants[MINE(1)] };
	if
	:: true ->
#if defined(LARGE_NAMER_SHARES)
		lock(STRIPE, (all == NAME -> NAME : all | END))
#elif defined(LARGE_ONLY_CHECKS)
		lock(STRIPE, (all == CHECK -> CHECK : all | END))
#else
		lock(STRIPE, (all | END))
#endif
	:: true ->
#if defined(WEAK_INTENTION)
		lock(STRIPE, CHECK);
#elif !defined(NO_INTENTION)
		lock(STRIPE, (all & NAME));
#endif
#ifdef UNSORTED
		first = _pid;
#endif
		lock(first, wants[MINE(first)]);
		lock(1 - first, wants[MINE(1 - first)])
	fi;
	inside++;
	assert(TOGETHER || !(inside == 2 && (CONFLICT(wants[0], wants[3]) || CONFLICT(wants[1], wants[4]))));
	d_step { inside--; held[MINE(0)] = 0; held[MINE(1)] = 0; held[MINE(STRIPE)] = 0 }
}
