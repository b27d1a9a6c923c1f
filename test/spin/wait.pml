/*
 * A job suspends itself until a signal arrives or a timeout expires. One transaction sends the
 * signal. The job's lease may expire while its worker keeps running, the job is woken manually
 * once, and transactions can roll back.
 *
 *	- "row" represents the committed wait and signal rows: whether the job is waiting, and what
 *	  the result is or will be. signals.pml models them in detail. A transaction that inserts or
 *	  locks the inbox holds "key" until it ends, and an inbox insert waits for any concurrent
 *	  insert or delete. A signal after the deadline is only kept for later waits, so it has no
 *	  effect here.
 *	- "place" is the location of the job's ticket, "held" is the transaction that has locked it,
 *	  and "lease" counts the leases so far.
 *	- A commit makes the whole transaction visible in one step.
 *
 * Rules, with the option that disables each one:
 *	- suspend locks the job, then checks its lease, and keeps the lock (NOT_FENCED).
 *	- suspend only suspends the job if it holds the inbox lock until commit (SUSPEND_LOOKS), and
 *	  signal also locks the inbox (SIGNAL_LOOKS).
 *	- suspend tries the inbox lock without blocking, because the sender may also need the job
 *	  (SUSPEND_WAITS).
 *	- signal waits for a ticket locked by another transaction (PASSES_OVER), then rechecks
 *	  (LOOKS_ONCE).
 *	- signal locks the inbox before checking whether the job is live (JOB_FIRST).
 *	- Before timing out, suspend waits until the inbox is free (TIMES_OUT_AT_ONCE). A
 *	  transaction that has already written does not wait, so it can miss an uncommitted signal.
 *	- A transaction that finishes a job does not wait for the job's rows (ENDER_WAITS).
 */
#ifndef RB		/* maximum number of rollbacks */
#define RB 1
#endif
#ifndef EX		/* maximum number of leases that expire while their worker is running */
#define EX 1
#endif

/* Values of "row" */
#define NONE 0
#define WAITS 1
#define SIGNAL 2
#define TIMEOUT 3

/* Values of "place" */
#define READY 0
#define DELAYED 1
#define LEASED 2
#define ENDED 3

/* transactions */
#define SENDER 3
#define SCHEDULER 4
#define ADMIN 5
#define CANCELLER 6

byte row = NONE, key, place = READY, held, lease;
byte rb = RB, ex = EX;
bit past, sent;
byte decided;		/* the wait's outcome, once a run has seen it */
/* Always 0. These label the assertions in the checker's output. */
hidden byte SEEN, OUTCOME, FENCED;

inline lock_row(me)
{
	atomic { key == 0 -> key = me }
}

/* Lock the job's ticket, or the job's row if the job is active. */
inline lock_ticket(me)
{
	atomic { held == 0 -> held = me }
}

inline unlock(me)
{
	if :: key == me -> key = 0 :: else fi;
	if :: held == me -> held = 0 :: else fi
}

/* Delete a finished job's wait and signal rows, unless another transaction has locked them. */
inline delete_rows(me)
{
	if :: key == 0 || key == me -> row = NONE :: else fi
}

/* Record the wait outcome that this run saw, and check that it is consistent. */
inline decide(outcome)
{
	assert(OUTCOME || decided == 0 || decided == outcome);
	assert(SEEN || (!sent || outcome == SIGNAL));
	decided = outcome
}

proctype Worker(byte me)
{
	byte mine, seen;
	bit over;

begin:
	/* dequeue */
	atomic {
		if
		:: place == READY && held == 0 -> lease++; mine = lease; place = LEASED
		:: place == ENDED -> goto fin
		fi
	};
suspend:
	over = row == WAITS && past;
#ifndef TIMES_OUT_AT_ONCE
	!over || key == 0;
#endif
#ifndef NOT_FENCED
	lock_ticket(me);
#endif
	if
	:: atomic { place != LEASED || lease != mine -> unlock(me) }; goto begin
	:: else
	fi;
#ifndef SUSPEND_LOOKS
	if
	:: over || row >= SIGNAL
	:: else ->
		if
		:: lock_row(me)
#ifndef SUSPEND_WAITS
		:: atomic { key != 0 -> unlock(me) }; key == 0; goto suspend
		/* A transaction that has already written releases the job instead of waiting. */
		:: atomic { key != 0 && held == me && rb > 0 -> rb--; place = READY; unlock(me) }; goto begin
#endif
		fi
	fi;
#endif
	seen = row;
	if
	:: atomic { seen >= SIGNAL -> decide(seen); unlock(me) }
	:: atomic { seen == WAITS && over -> row = TIMEOUT; decide(TIMEOUT); unlock(me) }
	:: atomic { seen < SIGNAL && !over ->
			assert(FENCED || (place == LEASED && lease == mine));
			row = WAITS; place = DELAYED; unlock(me) };
		goto begin
	:: atomic { rb > 0 -> rb--; unlock(me) }
	fi;
run_again:
	/*
	 * Complete the job if the wait has an outcome, and release it otherwise. If our lease has
	 * expired, start over.
	 */
	atomic {
		if
		:: held == 0 && place == LEASED && lease == mine && decided == 0 -> place = READY; goto begin
		:: held == 0 && place == LEASED && lease == mine && decided != 0 -> held = me
		:: place != LEASED || lease != mine -> goto begin
		fi
	};
#ifdef ENDER_WAITS
	lock_row(me);
#endif
	d_step { place = ENDED; delete_rows(me); unlock(me) };
fin:
	skip
}

/* Sends the signal, retrying after a rollback. */
proctype Sender()
{
	byte seen;
	bit live;

again:
#ifdef JOB_FIRST
	live = place != ENDED;
#endif
#ifdef SIGNAL_LOOKS
	seen = row;
#else
	lock_row(SENDER);
	seen = row;
#endif
#ifndef JOB_FIRST
	live = place != ENDED;
#endif
	/* The sender may also wait for the active job's lock, in order to cancel or replace it. */
	if :: skip -> place != LEASED || held == 0 :: skip fi;
	if
	:: !live || seen >= SIGNAL || (seen == WAITS && past) ->
		d_step { unlock(SENDER) };
		goto fin
	:: else
	fi;
	if
	:: seen == WAITS ->
look:
		if
#ifdef PASSES_OVER
		:: atomic { place == DELAYED && held == 0 -> held = SENDER }
		:: place != DELAYED || held != 0
#else
		:: place == DELAYED ->
			lock_ticket(SENDER);
#ifndef LOOKS_ONCE
			if :: atomic { place != DELAYED -> held = 0 }; goto look :: else fi
#endif
		:: place != DELAYED
#endif
		fi
	:: else
	fi;
	if
	:: atomic { rb > 0 -> rb--; unlock(SENDER) }; goto again
	:: d_step {
			assert(SEEN || decided != TIMEOUT);
			row = SIGNAL; sent = 1;
			if :: held == SENDER -> assert(FENCED || place == DELAYED); place = READY :: else fi;
			unlock(SENDER) }
	fi;
fin:
	skip
}

/* With TIME, the deadline passes and the scheduler promotes the ticket. */
#ifdef TIME
proctype Scheduler()
{
	past = 1;
	do
	:: place == ENDED -> break
	:: atomic { place == DELAYED && held == 0 -> held = SCHEDULER };
		if
		:: atomic { rb > 0 -> rb--; unlock(SCHEDULER) }
		:: atomic { place = READY; unlock(SCHEDULER) }
		fi
	od
}
#endif

/* run_now() */
proctype Admin()
{
	if
	:: atomic { place == DELAYED && held == 0 -> held = ADMIN };
		if
		:: atomic { rb > 0 -> rb--; unlock(ADMIN) }
		:: atomic { place = READY; unlock(ADMIN) }
		fi
	:: place == ENDED
	:: skip
	fi
}

#ifdef CANCEL
proctype Canceller()
{
	if
	:: atomic { (place == DELAYED || place == READY) && held == 0 -> held = CANCELLER };
#ifdef ENDER_WAITS
		lock_row(CANCELLER);
#endif
		d_step { place = ENDED; delete_rows(CANCELLER); unlock(CANCELLER) }
	:: place == ENDED
	:: skip
	fi
}
#endif

/* Expires a lease while its worker is still running. */
proctype Expiry()
{
end:
	do
	:: atomic { ex > 0 && place == LEASED && held == 0 -> ex--; place = READY }
	od
}

init
{
	atomic {
		run Worker(1); run Worker(2); run Sender(); run Admin(); run Expiry();
#ifdef TIME
		run Scheduler();
#endif
#ifdef CANCEL
		run Canceller();
#endif
	}
}
