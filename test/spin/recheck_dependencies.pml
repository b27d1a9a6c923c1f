/*
 * Models the scheduler's sweep, which checks a few jobs per transaction. Another sweep is requested
 * when a ticket was locked. W is among the first jobs, with others after it. Holder locks and
 * releases W's ticket, and Finisher finishes W's dependency.
 *
 *	- The sweep consumes pending requests before its first check. Any later request triggers
 *	  another sweep, no matter how far the current sweep has progressed.
 *	- A busy ticket triggers another sweep, no matter which transaction found it busy.
 *
 * The variants TAKES_LATE and FORGETS each disable one rule. FORGETS_BETWEEN disables the first
 * rule for requests that arrive between two transactions.
 */
#define LAST 1			/* zero-based index of a sweep's last transaction */

bit ended;				/* W's dependency has finished */
bit locked = 1, resolved;
bit asked = 1;			/* a sweep has been requested, as it always is at startup */
byte at;				/* index of the sweep's next transaction */
bit again;				/* another sweep is needed after this one */
byte over;
hidden byte LOST;

/* Resolve W by deleting its ticket, or request a sweep if the ticket is locked. */
inline commit(notes)
{
	if
	:: (notes) && locked -> asked = 1
	:: (notes) && !locked -> resolved = 1
	:: else
	fi
}

proctype Holder()
{
	locked = 0;
	over++
}

proctype Finisher()
{
	bit busy;

	d_step { if :: locked -> busy = 1 :: else -> resolved = 1 fi };
	d_step { ended = 1 };
	d_step { if :: busy -> asked = 1 :: else fi; over++ }
}

proctype Scheduler()
{
	bit notes;

	do
	:: atomic { asked || at > 0 -> skip };
#ifndef TAKES_LATE
		d_step {
#if !defined(FORGETS) && !defined(FORGETS_BETWEEN)
			if :: at > 0 && asked -> again = 1 :: else fi;
#endif
			asked = 0
		};
#endif
		d_step { notes = at == 0 && ended && !resolved };
#ifdef TAKES_LATE
		d_step { if :: at > 0 && asked -> again = 1 :: else fi; asked = 0 };
#endif
		d_step { commit(notes); notes = 0 };
#ifdef FORGETS_BETWEEN
		d_step { if :: asked -> again = 1 :: else fi };
#endif
		d_step {
			if
			:: at < LAST -> at++
			:: else -> at = 0; if :: again -> asked = 1 :: else fi; again = 0
			fi
		}
	:: atomic { over == 2 && !asked && at == 0 -> break }
	od;
	assert(LOST || resolved)
}

init
{
	atomic { run Holder(); run Finisher(); run Scheduler() }
}
