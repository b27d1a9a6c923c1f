/*
 * The two levels of the locks on jobs (job_lock.c). Each of two commits wants two jobs of one stripe, in any modes. A small commit
 * announces itself on the stripe and locks the jobs. A large one locks only the stripe. Commits whose modes conflict on a job must
 * exclude each other, as the other models assume.
 *
 * The rules, each with the option that drops it:
 *	- a small commit locks the stripe, too (NO_INTENTION)
 *	- if it names or resolves a job, this lock conflicts with all large commits (WEAK_INTENTION)
 *	- a large commit that names a job locks the stripe exclusively (LARGE_NAMER_SHARES)
 *	- a large commit that only checks a job locks the stripe like one that ends it (LARGE_ONLY_CHECKS)
 *	- jobs are locked in the order of their ids (UNSORTED)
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
