/*
 * Models suspected poison jobs. One worker claims jobs over two connections and dies whenever it
 * runs job 0, the culprit, crashing all its jobs. The other jobs can complete at any time. In this
 * model, the worker has room for 2 suspects instead of 32.
 *
 *	- A claim locks the worker before counting the suspects in its leases, and holds the lock
 *	  until commit.
 *	- After ALONE crashes, a job must be its worker's only suspect. After DEAD crashes, it is
 *	  dead.
 *
 * The variants NO_LOCK, COUNTS_FIRST and UNLOCKS_EARLY each break the first rule. NEVER_ALONE
 * disables the second.
 */
#define NJ 4
#define SPACE 2
#define SUSPECT 2
#define ALONE 3
#define DEAD 5

#ifdef NEVER_ALONE
#define NEEDS(j) (crashes[j] >= SUSPECT -> 1 : 0)
#else
#define NEEDS(j) (crashes[j] >= ALONE -> SPACE : (crashes[j] >= SUSPECT -> 1 : 0))
#endif
#define HOLDS(j) (state[j] == leased -> NEEDS(j) : 0)
#define USED (HOLDS(0) + HOLDS(1) + HOLDS(2) + HOLDS(3))

mtype = { ready, taken, leased, ended };	/* taken: claimed, but not yet committed */

mtype state[NJ] = ready;
byte crashes[NJ];
bit locked;
hidden byte ROOM, INNOCENT, i;

inline lock()
{
#ifndef NO_LOCK
	if :: atomic { !locked -> locked = 1; mine = 1 } :: atomic { locked -> room = 0; goto take } fi
#else
	skip
#endif
}

inline unlock()
{
	if :: mine -> locked = 0; mine = 0 :: else fi
}

inline try(n)
{
	state[n] == ready && NEEDS(n) <= room -> state[n] = taken; j = n; room = 0
}

active [2] proctype Connection()
{
	byte room, j;
	bit mine;

end:
	do
	:: state[0] == ready || state[1] == ready || state[2] == ready || state[3] == ready ->
#ifdef COUNTS_FIRST
		room = SPACE - USED;
		lock();
#else
		lock();
		room = SPACE - USED;
#endif
take:
		if
		:: atomic { try(0) }
		:: atomic { try(1) }
		:: atomic { try(2) }
		:: atomic { try(3) }
		:: atomic { j = NJ; room = 0 }
		fi;
#ifdef UNLOCKS_EARLY
		atomic { unlock() };
#endif
		atomic {
			if
			:: j < NJ -> state[j] = leased; assert(ROOM || USED <= SPACE)
			:: j < NJ -> state[j] = ready	/* rolled back */
			:: else
			fi;
			j = 0
		};
		atomic { unlock() }
	od
}

active proctype Worker()
{
end:
	do
	:: atomic { state[1] == leased -> state[1] = ended; crashes[1] = 0 }
	:: atomic { state[2] == leased -> state[2] = ended; crashes[2] = 0 }
	:: atomic { state[3] == leased -> state[3] = ended; crashes[3] = 0 }
	:: d_step {
			state[0] == leased ->
			for (i : 0 .. NJ - 1) {
				if
				:: state[i] == leased ->
					crashes[i]++;
					assert(INNOCENT || (i == 0 || crashes[i] < DEAD));
					state[i] = (crashes[i] == DEAD -> ended : ready)
				:: else
				fi
			};
			skip
		}
	od
}
