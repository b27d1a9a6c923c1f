/*
 * Models the timer that the waiters of one list share. Two jobs arrive, and each must wait for a
 * gate to open: its due time, a rate limit or a cool-down. An opening gate wakes nobody, as when no
 * scheduler runs. Each of three waiters leaves after one job. One of them may instead leave at any
 * point (it times out, dies or takes another queue's job), or be unable to take these jobs. Both
 * jobs must start. The model checks that they do so eventually, not how soon. It omits executors,
 * the doubling of successors, and CALL wait's immediate handover when no scheduler can start.
 *
 * The variant in parentheses disables each rule:
 *	- A commit that adds a deadline vacates the timer and wakes one waiter (ONLY_WAKES).
 *	- A waiter disarms its timer before it checks for jobs, not after (DISARMS_LATE).
 *	- The deadline comes from the check that was rejected, not from a second one (READS_AGAIN).
 *	- A waiter relies on another's timer only if that fires early enough (TRUSTS_ANY).
 *	- A keeper that leaves vacates the timer and wakes one waiter (KEEPS_TIMER).
 *	- A keeper that cannot take a job wakes all waiters (UNFIT_KEEPS).
 *	- With CALL_WAIT, the client's claim wakes the successor. The scheduler does so if the client
 *	  never claims (NO_FALLBACK).
 */
#define N 3
#define NOBODY 9

/* Deadlines. FAR belongs to another job, and never arrives. */
#define SOON 0
#define FAR 1

byte jobs, started;
bit open;
bit registered[N], woken[N];
byte keeper = NOBODY;
bit deadline, vacant, deferred, watched;
bit trouble = 1;

/* The waiters are symmetric, so we only inject faults into the first one. */
#define FAULT (trouble && w == 0)

inline wake()
{
	if
	:: registered[0] && !woken[0] -> woken[0] = 1
	:: registered[1] && !woken[1] -> woken[1] = 1
	:: registered[2] && !woken[2] -> woken[2] = 1
	:: else
	fi
}

/* The gate may close again, or stay open for the next job. */
inline claim()
{
	jobs--; started++;
	if :: open = 0 :: skip fi
}

inline finish_handover()
{
	if
	:: deferred && vacant -> deferred = 0; wake()
	:: else -> deferred = 0
	fi
}

inline disarm()
{
	if :: keeper == w -> keeper = NOBODY; duty = 1 :: else fi
}

proctype Waiter(byte w)
{
	bit duty, wanted, armed, unfit, reported;

	atomic { registered[w] = 1; if :: FAULT -> trouble = 0; unfit = 1 :: skip fi };
check:
	atomic {
		duty = vacant; vacant = 0;
#ifndef DISARMS_LATE
		disarm()
#endif
	};
	atomic {
		if
		:: FAULT -> trouble = 0; goto leave
		:: jobs > 0 && open && !unfit ->
#ifdef CALL_WAIT
			reported = 1;
#else
			claim();
#endif
			goto leave
		:: jobs > 0 && open && unfit ->
			wanted = FAR;
#ifndef UNFIT_KEEPS
			if :: duty -> wake(); wake(); wake(); duty = 0 :: else fi;
			goto sleep
#endif
		:: jobs > 0 && !open -> wanted = SOON
		:: jobs == 0 -> wanted = FAR
		fi
	};
#ifdef READS_AGAIN
	wanted = (open -> FAR : wanted);
#endif
	atomic {
#ifdef DISARMS_LATE
		disarm();
#endif
		duty = 0;
		if
#ifdef TRUSTS_ANY
		:: keeper == NOBODY ->
#else
		:: keeper == NOBODY || wanted < deadline ->
#endif
			keeper = w; deadline = wanted; armed = wanted == SOON
		:: else
		fi;
		wanted = 0
	};
sleep:
	atomic {
		if
		:: woken[w] || (armed && open) -> woken[w] = 0; armed = 0; goto check
		:: FAULT -> trouble = 0
		:: started == 2 -> goto fin
		fi
	};
leave:
	atomic { registered[w] = 0; if :: woken[w] -> woken[w] = 0; wake() :: else fi };
	atomic {
		disarm();
#ifdef KEEPS_TIMER
		duty = 0;
#endif
		vacant = vacant || duty
	};
	atomic {
		if
		:: duty && reported -> deferred = 1
		:: duty && !reported -> wake()
		:: else
		fi;
		duty = 0
	};
	/* After CALL wait, the client claims the job, finds it gone and waits again, or disappears. */
	atomic {
		if
		:: !reported
		:: reported && jobs > 0 && open -> claim(); finish_handover()
		:: reported && !(jobs > 0 && open) ->
			finish_handover(); reported = 0; registered[w] = 1; goto check
		:: reported && FAULT -> trouble = 0; watched = 1
		fi
	};
fin:
	skip
}

proctype Producer()
{
end:
	do
	:: atomic { jobs + started < 2 -> jobs++ };
#ifndef ONLY_WAKES
		vacant = 1;
#endif
		atomic { wake() }
	od
}

proctype Clock()
{
end:
	do
	:: atomic { !open -> open = 1 }
#ifndef NO_FALLBACK
	:: atomic { watched -> watched = 0; if :: jobs > 0 -> wake() :: else -> finish_handover() fi }
#endif
	/* Disable the fault, which could otherwise mask a deadlock by letting a stuck waiter exit. */
	:: atomic { trouble -> trouble = 0 }
	od
}

init
{
	atomic { run Waiter(0); run Waiter(1); run Waiter(2); run Producer(); run Clock() }
}
