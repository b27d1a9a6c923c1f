/*
 * Models the claim cursor for one lane and priority: see src/shmem/claim_cursor.c, and
 * scan_and_note() in src/jobs/claims/claim.c. Enqueues commit in any order and announce their
 * tickets one step later. Two workers claim one or two tickets. A claim can roll back or fail
 * mid-scan.
 *
 * Sets of sequence numbers, including the open intervals, are bit masks. Instead of interval ids,
 * known[w] holds the numbers whose intervals are still the ones that worker w copied.
 *
 *	LOST     Every free ticket is where claims search, or is about to be announced.
 *	EMPTY    A claim that is not full has not missed a ticket that was free throughout.
 *	STUCK    Only a running claim has a reserved range.
 *	BEYOND   The cursor does not start far beyond the existing tickets.
 *	ORDER    A claim that runs alone takes the first tickets.
 *
 * Options: N is the number of tickets, CLAIMS the total number of claims, and TROUBLE the number of
 * rollbacks, errors and interval merges. Each variant in variants.txt disables one rule.
 */
#ifndef N
#define N 2
#endif
#ifndef CLAIMS
#define CLAIMS 2
#endif
#ifndef TROUBLE
#define TROUBLE 1
#endif

#define BIT(n) (1 << (n))
#define BELOW(n) (BIT(n) - 1)
#define ALL BELOW(N)
#define FREE (committed & ~taken)
#define CHECK(name, condition) assert(name || (condition))

/* The names of the invariants, for run.sh. They are always false. */
bit LOST, EMPTY, STUCK, BEYOND, ORDER;

/* The table. */
byte committed;   /* tickets whose enqueue has committed */
byte taken;       /* deleted by a claim, which may not have committed */
byte unannounced; /* available, and their transaction is about to announce them */

/* The cursor. */
byte start, open, reserved;
byte announced_end; /* the highest number that was announced, plus 1 */

/* For each worker, since it has copied the cursor. */
byte known[2];  /* see above */
byte logged[2]; /* what was announced */
bit copied[2];  /* it is scanning with its copy */
byte range[2];  /* what it has reserved */

/* For the invariants: of each running claim. */
byte missed[2]; /* tickets that have been free and announced since it began */
bit running[2], alone[2];

byte claims = CLAIMS, trouble = TROUBLE;

inline announce(tickets)
{
	unannounced = unannounced & ~tickets;
	open = open | (tickets & BELOW(start));
	reserved = reserved & ~tickets;
#ifndef NO_IDS
	known[0] = known[0] & ~tickets;
	known[1] = known[1] & ~tickets;
#endif
	logged[0] = logged[0] | (copied[0] -> tickets : 0);
	logged[1] = logged[1] | (copied[1] -> tickets : 0);
	do
	:: tickets >> announced_end -> announced_end++
	:: else -> break
	od
}

/* claim_cursor_reserve(): the first numbers of the open intervals, or those from the start on. */
inline reserve()
{
	n = 0;
	do
	:: n < N && !(open & ~reserved & BIT(n)) -> n++
	:: else -> break
	od;
	if
	:: n < N -> todo = BELOW(n + width) & ~BELOW(n) & open & ~reserved
	:: else ->
#ifdef NO_BOUND
		n = (start + width < N -> start + width : N);
#else
		n = (start + width < announced_end -> start + width : announced_end);
#endif
		todo = BELOW(n) & ~BELOW(start);
		start = (todo -> n : start)
	fi;
#ifdef RANGE_NOT_OPEN
	open = open & ~todo;
#else
	open = open | todo;
#endif
	reserved = reserved | todo;
	range[w] = todo;
	known[w] = todo;
	known[1 - w] = known[1 - w] & ~todo;
	n = 0
}

/* The end of a reservation. The worker has scanned these numbers. */
inline release(scanned)
{
#ifdef RANGE_NOT_OPEN
	open = open | (range[w] & ~scanned);
#endif
	open = open & ~(known[w] & scanned);
	reserved = reserved & ~range[w];
	range[w] = 0
}

inline forget_scan()
{
	known[w] = 0; copied[w] = 0; logged[w] = 0;
	todo = 0; passed = 0; seen_end = 0; snapshot = 0
}

/* Takes the tickets among the numbers of todo, until the claim is full. */
inline scan()
{
	do
	:: atomic {
			wanted > 0 && todo ->
			do
			:: !(todo & BIT(n)) -> n++
			:: else -> break
			od;
			todo = todo & ~BIT(n);
			passed = passed | BIT(n);
			if
			:: snapshot & BIT(n) -> seen_end = n + 1
			:: else
			fi;
			if
			:: snapshot & ~taken & BIT(n) ->
				CHECK(ORDER, !alone[w] || !(missed[w] & BELOW(n)));
				taken = taken | BIT(n);
				mine = mine | BIT(n);
				missed[0] = missed[0] & ~BIT(n);
				missed[1] = missed[1] & ~BIT(n);
				wanted--
			:: else
			fi;
			n = 0
		}
	:: atomic { trouble > 0 && wanted > 0 && todo -> trouble--; goto failed }
	:: atomic { wanted == 0 || !todo -> todo = 0; snapshot = 0; break }
	od
}

active [2] proctype Worker()
{
	byte w = _pid;
	bit reserves;
	byte wanted, width, todo, passed, seen_end, snapshot, mine, n;

next:
	atomic {
		if
		:: claims == 0 -> goto done
		:: else -> claims--
		fi;
		if :: wanted = 1 :: wanted = 2 fi;
		/* Whether a claim reserves is a guess, so both must be right. */
		if :: reserves = 0 :: reserves = 1 fi;
		running[w] = 1;
		alone[w] = !running[1 - w];
		alone[1 - w] = 0;
		missed[w] = FREE & ~unannounced
	};

	do
	:: reserves && wanted > 0 ->
#ifdef SNAPSHOT_BEFORE_RESERVING
		snapshot = committed;
#endif
		atomic {
			/* The estimate of the width can be wrong in both directions. */
			if :: width = 1 :: width = 2 fi;
			reserve();
			width = 0;
			if :: !todo -> reserves = 0; break :: else fi
		};
#ifndef SNAPSHOT_BEFORE_RESERVING
		snapshot = committed;
#endif
		scan();
		atomic {
#ifdef DROPS_WHOLE_RANGE
			passed = ALL;
#endif
			release(passed);
			forget_scan()
		}
	:: else -> break
	od;

	if
	:: wanted > 0 ->
#ifdef SNAPSHOT_BEFORE_COPY
		snapshot = committed;
#endif
		atomic {
#ifdef LEAVES_RESERVED
			known[w] = open & ~reserved;
#else
			known[w] = open;
#endif
			todo = known[w] | (ALL & ~BELOW(start));
			copied[w] = 1
		};
#ifndef SNAPSHOT_BEFORE_COPY
		snapshot = committed;
#endif
		scan();
		/* claim_cursor_finish() */
		atomic {
			open = open & ~(known[w] & passed);
			reserved = reserved & open;
			if
			:: seen_end > start ->
#ifndef NO_LOG
				open = open | (logged[w] & BELOW(seen_end) & ~BELOW(start));
#endif
				start = seen_end
			:: else
			fi;
			CHECK(EMPTY, wanted == 0 || !missed[w]);
			forget_scan()
		}
	:: else
	fi;

	if
	:: mine = 0
	:: atomic { trouble > 0 && mine -> trouble-- }
	fi;
	goto ended;

failed:
	atomic {
#ifdef ERROR_KEEPS_RANGE
		range[w] = 0;
#else
		release(0);
#endif
		forget_scan()
	};
ended:
	/* After a rollback, mine has the tickets that come back. */
	atomic { taken = taken & ~mine; unannounced = unannounced | mine };
	atomic {
#ifdef ROLLBACK_UNANNOUNCED
		unannounced = unannounced & ~mine;
#else
		announce(mine);
#endif
		running[w] = 0; alone[w] = 0; missed[w] = 0;
		reserves = 0; wanted = 0; mine = 0
	};
	goto next;
done:
	skip
}

/* The steps of all enqueues, the merging of two intervals, and the invariants of each state. */
active proctype Others()
{
	byte ticket, enqueued;

end:
	do
	:: atomic {
			select(ticket : 0 .. N - 1);
			ticket = BIT(ticket);
			if
			:: !(committed & ticket) ->
				committed = committed | ticket;
				unannounced = unannounced | ticket;
				enqueued = enqueued | ticket
			:: enqueued & ticket ->
				enqueued = enqueued & ~ticket;
				announce(ticket)
			:: else
			fi;
			ticket = 0
		}
	:: atomic {
			trouble > 0 && open & (open - 1) ->
			trouble--;
			open = BELOW(start);
			reserved = 0; known[0] = 0; known[1] = 0
		}
	:: atomic {
			CHECK(STUCK, !(reserved & ~range[0] & ~range[1]));
			CHECK(BEYOND, start == 0 || committed >> (start - 1));
#ifndef RANGE_NOT_OPEN
			CHECK(LOST, !(FREE & BELOW(start) & ~open & ~unannounced))
#endif
		}
	od
}
