/*
 * A job waits for the first of two signals, which two transactions send. Two workers run it, since a lease can expire while its worker
 * continues. wait.pml has the leases and tickets in detail; this model has the rows.
 *
 *	- came[i] and marked[i] are the committed row of signal i, and outcome is that of the wait. key[] says who has locked each row.
 *	- A commit makes all changes of a transaction visible in one step.
 *
 * The rules, each with the option that drops it:
 *	- suspend locks the rows of the signals in the order of their names (ANY_ORDER), and that of the wait last (WAIT_FIRST)
 *	- it keeps them locked until its commit (ONLY_LOOKS), and writes the name of the wait into them (NOT_MARKED)
 *	- signal locks the row of the wait before it looks at it (WAIT_NOT_LOCKED)
 *	- whoever finds the first signal stores it in the row of the wait (NOT_STORED)
 *	- signal refuses when the time of the wait is over, even if no run has seen that (LATE_ACCEPTED)
 */
#define WAIT 2		/* the index of the wait in key[] */

/* outcome; 1 and 2 are the signals */
#define OPEN 0
#define TIMEOUT 3

/* place */
#define READY 0
#define SUSPENDED 1
#define LEASED 2
#define ENDED 3

byte key[3], outcome, place = READY, lease, decided;
byte ex = 1;
bit came[2], marked[2], waits, past;
bit in_time;		/* a signal has begun its commit before the time was over */
hidden byte OUTCOME, DEADLINE;

#define lock(row) atomic { key[row] == 0 -> key[row] = me }

inline unlock()
{
	if :: key[0] == me -> key[0] = 0 :: else fi;
	if :: key[1] == me -> key[1] = 0 :: else fi;
	if :: key[WAIT] == me -> key[WAIT] = 0 :: else fi
}

proctype Worker(byte me)
{
	byte mine, seen;

begin:
	atomic {
		if
		:: place == READY -> lease++; mine = lease; place = LEASED
		:: place == ENDED -> goto fin
		fi
	};
#if defined(WAIT_FIRST)
	lock(WAIT); lock(0); lock(1);
#elif defined(ANY_ORDER)
	lock(me - 1); lock(2 - me); lock(WAIT);
#elif defined(ONLY_LOOKS)
	lock(WAIT);
#else
	lock(0); lock(1); lock(WAIT);
#endif
	/* Of two signals that were sent before the wait, a run may find either one first. */
	atomic {
		if
		:: outcome != OPEN -> seen = outcome
		:: outcome == OPEN && came[0] -> seen = 1
		:: outcome == OPEN && came[1] -> seen = 2
		:: else -> seen = (waits && past -> TIMEOUT : OPEN)
		fi
	};
	atomic {
		if
		:: place != LEASED || lease != mine -> unlock(); goto begin
		:: else
		fi;
		waits = 1;
#ifndef NOT_MARKED
		marked[0] = 1; marked[1] = 1;
#endif
#ifndef NOT_STORED
		outcome = seen;
#endif
		unlock();
		if
		:: seen == OPEN -> place = SUSPENDED; goto begin
		:: else
		fi;
		assert(OUTCOME || (decided == 0 || decided == seen));
		assert(DEADLINE || (seen == TIMEOUT || in_time));
		decided = seen
	};
	atomic { if :: place == LEASED && lease == mine -> place = ENDED :: else fi };
	goto begin;
fin:
	skip
}

proctype Sender(byte me; byte i)
{
	bit linked, ends, late;

	lock(i);
	linked = marked[i];
#ifndef WAIT_NOT_LOCKED
	if :: linked -> lock(WAIT) :: else fi;
#endif
	d_step {
		late = linked && (outcome == TIMEOUT || (outcome == OPEN && past));
		ends = linked && outcome == OPEN;
		in_time = in_time || !late
	};
	d_step {
#ifdef LATE_ACCEPTED
		late = 0;
#endif
		if
		:: !late ->
			came[i] = 1;
#ifndef NOT_STORED
			if :: ends -> assert(OUTCOME || outcome == OPEN); outcome = i + 1 :: else fi;
#endif
			if :: ends && place == SUSPENDED -> place = READY :: else fi
		:: else
		fi;
		unlock()
	}
}

#ifdef TIME
proctype Scheduler()
{
	atomic { waits -> past = 1 };
end:
	do
	:: atomic { place == SUSPENDED -> place = READY }
	od
}
#endif

/* A lease expires while its worker continues. */
proctype Expiry()
{
end:
	do
	:: atomic { ex > 0 && place == LEASED -> ex--; place = READY }
	od
}

init
{
	atomic {
		run Worker(1); run Worker(2); run Sender(3, 0); run Sender(4, 1); run Expiry();
#ifdef TIME
		run Scheduler()
#endif
	}
}
