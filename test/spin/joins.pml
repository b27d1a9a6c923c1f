/*
 * Models concurrent commits that add jobs to one group while a worker and the scheduler run. See
 * src/jobs/groups/group_commits.md for the rules and the variant that disables each one.
 *
 * Each producer adds one job, and its commit can fail at the last moment. Writes become visible in
 * the commit step. The only exception is the group row: other transactions can tell earlier that it
 * is being created, is locked or is closed.
 *
 * Features:
 *	- PARALLEL: there are two priorities, and capacity for all jobs.
 *	- WAKE: a job in an ordered group is suspended in its position, then woken by a transaction
 *	  that does not wait for the group. A producer can also replace the waiting jobs.
 */
#ifndef JOBS
#define JOBS 2
#endif

#define NEVER 15 /* greater than any real sequence number */
#define WORKER (JOBS + 1)
#define SCHEDULER (JOBS + 2)
#define WAKER (JOBS + 3)

/* Ticket locations; 0 means that the group is idle */
#define READY 1
#define DELAYED 2
#define TAKEN 3
#define PARKED 4
#define SLEEPS 5

/* Table contents. An ordered group only uses priority 0, and heads[0] is its from_group_seq. */
byte row, rows;    /* ID of the group's row (0 if none); last ID assigned */
byte locker;       /* the transaction that has created or locked the row */
bit closed;        /* the locker is creating or closing the row */
byte ticket;
bit ticket_priority, receipt, running, asleep;
byte heads[2];
byte backlog;      /* one bit per job */
byte place[JOBS], group_of[JOBS];
bit priority_of[JOBS];

/* Shared memory and the guard lock */
byte next = 1;
byte announced[JOBS], first[JOBS];
byte passing;      /* number of producers holding the guard */
bit creating, closing;

/* Bookkeeping for the assertions */
byte last_started, earlier[JOBS], finished;
#ifdef WAKE
bit may_suspend = 1;
#endif

hidden byte TWICE, LOST, ORDER, OVERTAKEN, STUCK, PRIORITY;
hidden byte i;

#define BIT(j) (1 << (j))
#define EACH(statement) i = 0; do :: i < JOBS -> statement; i++ :: else -> break od; i = 0
#define WHEN(condition, statement) if :: condition -> statement :: else fi
#define QUIET (finished == JOBS && locker == 0 && !running && !receipt && !asleep)
#define OVER (QUIET && row == 0)

/* Check the invariants that must hold after every commit. */
inline check()
{
	EACH(WHEN(backlog & BIT(i),
		assert(LOST || (group_of[i] == row && heads[priority_of[i]] != 0 && heads[priority_of[i]] <= place[i]));
		assert(STUCK || (ticket != PARKED && (ticket != SLEEPS || asleep || receipt)));
		assert(PRIORITY || (ticket != READY || ticket_priority <= priority_of[i] || receipt))))
}

/*
 * Compute the bound below which no sequence number is still in flight. We must read the next
 * sequence number first, and only then the numbers that other transactions have published.
 */
inline read_bound(me)
{
#ifdef NO_NEXT
	bound = NEVER;
#else
	bound = next;
#endif
	d_step {
		joins = 0;
		EACH(WHEN(i + 1 != me && announced[i] == row, joins = 1; WHEN(first[i] != 0 && first[i] < bound, bound = first[i])))
	}
}

/* Set head to the first visible job with priority p, or to NEVER if there is none. */
inline find_head(p, from, below)
{
	head = NEVER;
	EACH(WHEN((sees & BIT(i)) && priority_of[i] == p && from != 0 && place[i] >= from && place[i] < below,
		WHEN(head == NEVER || place[i] < place[head], head = i)))
}

#ifdef SETTLER_IGNORES_BOUND
#define SETTLER_BOUND NEVER
#else
#define SETTLER_BOUND bound
#endif
#ifdef CLAIM_IGNORES_BOUND
#define CLAIM_BOUND NEVER
#else
#define CLAIM_BOUND bound
#endif

#define LOCALS byte bound, sees, head, new_heads[2]; bit joins, may_close, has_ticket

/* Reconcile the group while holding its row lock. "mine" is the set of jobs we are adding. */
inline settle(me, mine)
{
#ifdef CLOSES_WITHOUT_GUARD
	may_close = 1;
#else
	d_step { may_close = passing == 0; closing = may_close };
#endif
	read_bound(me);
	d_step {
#ifndef CLOSES_BESIDE_JOINS
		may_close = may_close && !joins;
#endif
#ifndef CLOSER_KEEPS_BOUND
		WHEN(may_close, bound = NEVER);
#endif
		sees = backlog | mine; joins = 0
	};
	d_step {
		WHEN(ticket != TAKEN, has_ticket = 1; ticket = TAKEN);
		new_heads[0] = heads[0]; new_heads[1] = heads[1];
		EACH(WHEN((mine & BIT(i)) && heads[priority_of[i]] == 0, new_heads[priority_of[i]] = place[i]));
		find_head(0, new_heads[0], SETTLER_BOUND);
		if
		:: head == NEVER ->
			WHEN(may_close && new_heads[0] != 0 && (has_ticket || running), new_heads[0] = 0; closed = 1);
			find_head(1, new_heads[1], SETTLER_BOUND);
			WHEN(head == NEVER && may_close && new_heads[1] != 0, new_heads[1] = 0; closed = 1)
		:: else
		fi;
		WHEN(head != NEVER && has_ticket, new_heads[priority_of[head]] = place[head]);
		closing = 0; sees = 0; bound = 0; may_close = 0
	}
}

/* Commit the changes that settle() computed. */
inline write_settlement()
{
	heads[0] = new_heads[0]; heads[1] = new_heads[1];
	if
	:: !has_ticket -> receipt = receipt || (head != NEVER && priority_of[head] < ticket_priority)
	:: has_ticket && head != NEVER ->
		ticket = (slept -> SLEEPS : READY); ticket_priority = priority_of[head];
#ifndef NO_LOOK_AGAIN
		receipt = receipt || (ticket_priority == 1 && heads[0] != 0)
#endif
#ifdef PARKS_WITH_HEADS
	:: has_ticket && head == NEVER && running -> ticket = PARKED
#endif
	:: else ->
		if
		:: heads[0] || heads[1] -> ticket = DELAYED
		:: else -> if :: running -> ticket = PARKED :: else -> ticket = 0; row = 0 fi
		fi
	fi;
	locker = 0; closed = 0; has_ticket = 0; head = 0; new_heads[0] = 0; new_heads[1] = 0; slept = 0
}

#ifdef JOINS_CLOSED_ROW
#define CLOSED (closed && row == 0)
#else
#define CLOSED closed
#endif
#if defined(PARALLEL) && !defined(JOINS_WITHOUT_HEAD)
/* adds_new_priority() looks up heads by group ID, so it never sees a re-created group's heads. */
#define NEEDS_LOCK (row != group_of[j] || heads[priority_of[j]] == 0)
#else
#define NEEDS_LOCK 0
#endif

#ifdef REPLACES_SLEEPER
#define MAY_REPLACE 1
#else
#define MAY_REPLACE (!asleep)
#endif

proctype Producer(byte j)
{
	LOCALS;
	bit creates, slept;

#ifdef PARALLEL
	if :: priority_of[j] = 0 :: priority_of[j] = 1 fi;
#endif
enter:
	atomic { !closing -> passing++; creates = !creating; creating = 1 };
	if
#ifdef CREATES_WITHOUT_GUARD
	:: row == 0 && locker == 0 ->
#else
	:: row == 0 && locker == 0 && creates ->
#endif
		d_step {
			assert(TWICE || (row == 0 && locker == 0));
			rows++; group_of[j] = rows; locker = j + 1; closed = 1; passing--; creating = 0; creates = 1
		}
	:: atomic { else -> group_of[j] = row };
#ifndef ANNOUNCES_AFTER_GUARD
		announced[j] = group_of[j];
#endif
		atomic {
			passing--; WHEN(creates, creating = 0); creates = 0;
			WHEN(row == 0 || row != group_of[j] || CLOSED, group_of[j] = 0; !closed && !creating; goto enter)
		};
#ifdef ANNOUNCES_AFTER_GUARD
		announced[j] = group_of[j];
#endif
		if
		:: NEEDS_LOCK ->
			atomic { if :: locker == 0 && row == group_of[j] -> locker = j + 1 :: else -> locker == 0; goto enter fi }
		:: else
		fi
	fi;
#ifndef DRAWS_FIRST
	bound = next;
	d_step { first[j] = bound; bound = 0 };
#endif
	d_step { place[j] = next; next++; earlier[j] = backlog };
#ifdef DRAWS_FIRST
	first[j] = place[j];
#endif
#ifdef WITHDRAWS_EARLY
	announced[j] = 0;
#endif
	if
	:: d_step { WHEN(locker == j + 1, locker = 0; closed = 0); place[j] = 0; group_of[j] = 0; earlier[j] = 0 };
#ifdef ABORT_KEEPS_BOUND
		goto done
#endif
	:: d_step { locker != j + 1 -> backlog = backlog | BIT(j); check() }
#ifdef WAKE
	:: d_step { locker != j + 1 && backlog != 0 && MAY_REPLACE -> backlog = BIT(j); asleep = 0; check() }
#endif
	:: d_step { creates ->
			row = group_of[j]; heads[priority_of[j]] = place[j]; ticket = READY; ticket_priority = priority_of[j];
			backlog = backlog | BIT(j); locker = 0; closed = 0; check()
		}
	:: locker == j + 1 && !creates ->
		settle(j + 1, BIT(j));
		d_step { backlog = backlog | BIT(j); write_settlement(); check() }
	fi;
	d_step { announced[j] = 0; first[j] = 0; creates = 0 };
done:
	finished++
}

proctype Worker()
{
	LOCALS;
	bit slept;
	byte job;

	do
	:: OVER -> break
	:: atomic { ticket == READY -> ticket = TAKEN; has_ticket = 1 };
#ifdef SNAPSHOT_FIRST
		sees = backlog;
		read_bound(WORKER);
#else
		read_bound(WORKER);
		sees = backlog;
#endif
		/* The worker may lease any number of the visible jobs. */
		do
		:: d_step {
				find_head(ticket_priority, heads[ticket_priority], CLAIM_BOUND);
				if
				:: head != NEVER ->
#ifdef PARALLEL
					running = 1;
#else
					assert(ORDER || last_started <= place[head]);
					assert(OVERTAKEN || (earlier[head] & backlog) == 0);
					last_started = place[head]; job = BIT(head);
#endif
					backlog = backlog & ~BIT(head); sees = sees & ~BIT(head)
				:: else
				fi
			};
			if :: head != NEVER :: break fi
		od;
		atomic { locker == 0 -> locker = WORKER; sees = 0; bound = 0; joins = 0; head = 0 };
#ifdef WAKE
		if :: d_step { may_suspend && job -> may_suspend = 0; slept = 1 } :: job = 0 fi;
#else
		job = 0;
#endif
		settle(WORKER, job);
		d_step { backlog = backlog | job; asleep = slept; job = 0; write_settlement(); check() }
	:: d_step { running && locker == 0 -> running = 0; receipt = 1 }
	od
}

/* The real scheduler retries if the row is locked, which is equivalent to starting later. */
proctype Scheduler()
{
	LOCALS;
	bit slept, alone; /* alone: all producers are done, so the ticket must not be delayed again */

	do
	:: OVER -> break
	:: d_step { row == 0 && receipt -> receipt = 0 }
	:: atomic { row != 0 && locker == 0 && (receipt || ticket == DELAYED) ->
			locker = SCHEDULER; slept = asleep;
			WHEN(ticket != TAKEN, has_ticket = 1; ticket = TAKEN);
			alone = finished == JOBS;
			receipt = 0
		};
		settle(SCHEDULER, 0);
		d_step { write_settlement(); check(); assert(STUCK || (!alone || ticket != DELAYED)); alone = 0 }
	od
}

#ifdef WAKE
proctype Waker()
{
	if
	:: OVER
	:: d_step { asleep ->
			asleep = 0;
#ifndef CHANGE_WITHOUT_RECEIPT
			receipt = 1;
#endif
			check()
		}
	fi
}
#endif

init
{
	byte j;

	atomic {
		do :: j < JOBS -> run Producer(j); j++ :: else -> break od;
		run Worker(); run Scheduler();
#ifdef WAKE
		run Waker()
#endif
	}
}
