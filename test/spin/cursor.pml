/*
 * Models the claim cursor for one lane and priority: see src/shmem/claim_cursor.c, and
 * scan_and_advance_cursor() in src/jobs/claims/claim.c. Enqueues commit in any order and publish
 * their tickets to the cursor one step later, in announce(). Two workers claim one or two tickets.
 * A claim can roll back or fail mid-scan.
 *
 * Sets of sequence numbers, including the open intervals, are bit masks. Instead of interval IDs,
 * known[w] holds the numbers whose intervals have not changed since worker w copied them.
 *
 *	LOST     Every free ticket is in a range that claims scan, or is about to be published.
 *	EMPTY    A claim that is not full has not missed a ticket that was free throughout.
 *	STUCK    Only a running claim has a reserved range.
 *	BEYOND   The cursor does not start far beyond the existing tickets.
 *	ORDER    Without concurrent claims, tickets are claimed in order.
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

/* Always 0. These label the assertions, so that run.sh can tell which one failed. */
bit LOST, EMPTY, STUCK, BEYOND, ORDER;

/* Ticket table */
byte committed;   /* tickets whose enqueue has committed */
byte taken;       /* deleted by a claim, which may not have committed */
byte unannounced; /* available, but not yet published to the cursor */

/* Shared cursor state */
byte start, open, reserved;
byte announced_end; /* highest published sequence number, plus 1 */

/* Per-worker scan state */
byte known[2];  /* see the file header */
byte logged[2]; /* tickets published since the worker copied the cursor */
bit copied[2];  /* is the worker scanning with a copy of the cursor? */
byte range[2];  /* the worker's reserved range */

/* Per-claim state, used only to check the invariants */
byte missed[2]; /* tickets that have been free and published throughout the claim */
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

/*
 * Models claim_cursor_reserve(). Reserve the lowest unreserved numbers in the open intervals or, if
 * there are none, a range beginning at "start".
 */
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

/* Release the worker's reservation. "scanned" is the set of numbers that it has scanned. */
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

/* Scan the sequence numbers in todo, claiming tickets until we have enough. */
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
		/* A heuristic decides whether to reserve a range, so either choice must be safe. */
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
			/* The width is an estimate, and may be too high or too low. */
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
	/* After a rollback, "mine" holds the tickets that become available again. */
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

/* Runs the enqueues, merges intervals, and checks the invariants that hold in every state. */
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
