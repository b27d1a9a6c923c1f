/*
 * A job waits for a signal twice. Three transactions each send a signal, two with the same unique
 * key. Two workers run the job, because a lease can expire while its worker keeps running. This
 * model covers the rows; wait.pml covers leases and tickets in detail.
 *
 *	- list[] holds the keys of committed signals, read[] marks those consumed by a wait, and
 *	  answer[] holds each wait's result.
 *	- "key" is the transaction holding the inbox lock, and "job" the transaction holding the job
 *	  lock. A commit makes the whole transaction visible in one step.
 *	- With TIME, the first wait has a deadline, and late[] marks the signals that arrived after
 *	  it.
 *
 * Rules, with the option that disables each one:
 *	- suspend locks the job. Unless it has anticipated a result, it then tries to lock the inbox
 *	  before reading the list (SUSPEND_LOOKS).
 *	- signal locks the inbox before it checks for a duplicate (DUPLICATE_FIRST) and reads the
 *	  clock (CLOCK_FIRST).
 *	- suspend marks the signal as read (NOT_MARKED) and stores the result for later runs
 *	  (NOT_STORED).
 *	- suspend never consumes a signal that arrived after the deadline (LATE_TAKEN).
 */
/* Special values of answer[]; 1 to 3 are indexes into list[] */
#define OPEN 0
#define TIMEOUT 4

/* Values of "place", the job's state */
#define READY 0
#define SUSPENDED 1
#define LEASED 2
#define ENDED 3

byte key, job, n, list[4], answer[2], current, place = READY, lease;
byte decided[2];	/* each wait's result, as seen by earlier runs */
byte ex = 1;
bit read[4], late[4], past;
/* Always 0. These label the assertions in the checker's output. */
hidden byte OUTCOME, DEADLINE, SEEN, TWICE;

#define lock() atomic { key == 0 -> key = me }
#define unlock() if :: key == me -> key = 0 :: else fi
#ifdef LATE_TAKEN
#define fits(i) (i <= n && !read[i])
#else
#define fits(i) (i <= n && !read[i] && (w == 1 || !late[i]))
#endif
#define ANSWER (answer[w] != OPEN -> answer[w] : (fits(1) -> 1 : (fits(2) -> 2 : (w == 0 && over -> TIMEOUT : OPEN))))

proctype Worker(byte me)
{
	byte mine, seen, w;
	bit over;	/* had the deadline passed before this call took its locks? */

begin:
	atomic {
		if
		:: place == READY -> lease++; mine = lease; place = LEASED; w = 0
		:: place == ENDED -> goto fin
		fi
	};
next:
	over = past;
	seen = ANSWER;
	seen != TIMEOUT || key == 0;
	atomic {
		job == 0;
		if
		:: place != LEASED || lease != mine -> goto begin
		:: else -> job = me
		fi
	};
#ifndef SUSPEND_LOOKS
	if
	:: seen != OPEN
	:: atomic { seen == OPEN && key == 0 -> key = me }
	:: atomic { seen == OPEN && key != 0 -> job = 0 }; key == 0; goto next
	fi;
#endif
	seen = ANSWER;
	atomic {
		unlock();
		job = 0;
		if
		:: seen == OPEN -> current = w; place = SUSPENDED; goto begin
		:: else
		fi;
#ifndef NOT_MARKED
		if :: seen != TIMEOUT -> read[seen] = 1 :: else fi;
#endif
#ifndef NOT_STORED
		answer[w] = seen;
#endif
		assert(OUTCOME || (decided[w] == OPEN || decided[w] == seen));
		assert(TWICE || decided[1 - w] != seen);
		assert(DEADLINE || (w == 1 || seen == TIMEOUT || !late[seen]));
		decided[w] = seen;
		if
		:: w == 0 -> w = 1; goto next
		:: else -> place = ENDED
		fi
	};
fin:
	skip
}

proctype Sender(byte me; byte unique)
{
	bit duplicate, after, wakes;

#ifdef DUPLICATE_FIRST
	duplicate = (list[1] == unique || list[2] == unique);
#endif
#ifdef CLOCK_FIRST
	after = past;
#endif
	lock();
	d_step {
#ifndef DUPLICATE_FIRST
		duplicate = (list[1] == unique || list[2] == unique);
#endif
#ifndef CLOCK_FIRST
		after = past;
#endif
		wakes = (place == SUSPENDED && (current == 1 || !after))
	};
	d_step {
		if
		:: !duplicate ->
			assert(TWICE || (list[1] != unique && list[2] != unique));
			assert(SEEN || (after || answer[0] != TIMEOUT));
			n++; list[n] = unique; late[n] = after;
			if :: wakes && place == SUSPENDED -> place = READY :: else fi
		:: else
		fi;
		key = 0
	}
}

#ifdef TIME
proctype Scheduler()
{
	past = 1;
end:
	do
	:: atomic { place == SUSPENDED && current == 0 -> place = READY }
	od
}
#endif

/* Expires a lease while its worker is still running. */
proctype Expiry()
{
end:
	do
	:: atomic { ex > 0 && place == LEASED && job == 0 -> ex--; place = READY }
	od
}

init
{
	atomic {
		run Worker(1); run Worker(2); run Sender(3, 1); run Sender(4, 1); run Sender(5, 2); run Expiry();
#ifdef TIME
		run Scheduler()
#endif
	}
}
