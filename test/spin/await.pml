/*
 * A running job calls await() on a child that can finish at any time. With LEFT, the job has
 * already waited for this child and was woken by run_now(), whose commit left the job's
 * jobq_internal.dependency row for the scheduler to delete.
 *
 * dependencies.pml models a commit's rounds and stripes. Here, one lock represents the stripes.
 *
 * Rules, with the option that disables each one:
 *	- At commit, await rechecks the child while holding the stripe (NO_SECOND_LOOK).
 *	- await writes the row itself, because a row written by spawn would be gone after run_now()
 *	  or a redrive (ROW_FROM_SPAWN).
 *	- If a job stops waiting and then waits again, its rows are not deleted (LEFT_NOT_CHECKED).
 */

/* Values of "place", the parent's state */
#define LEASED 0
#define SUSPENDED 1
#define READY 2

byte place = LEASED, over;
bit ended, row, stripe;
hidden byte LOST, EARLY;

#define lock() atomic { !stripe -> stripe = 1 }

/* Make a suspended parent ready if it has no dependency row. */
inline resolve()
{
	if
	:: place == SUSPENDED && !row -> assert(EARLY || ended); place = READY
	:: else
	fi
}

proctype Parent()
{
	bit seen;

	if
	:: ended -> place = READY	/* The parent keeps its lease and continues. */
	:: else ->
		lock();
#ifndef NO_SECOND_LOOK
		seen = ended;
#endif
		d_step {
#ifndef ROW_FROM_SPAWN
			row = 1;
#endif
			row = row && !seen; place = SUSPENDED; resolve(); stripe = 0
		}
	fi;
	over++
}

proctype Child()
{
	bit seen;

	lock();
	seen = row;
	d_step { ended = 1; if :: seen -> row = 0; resolve() :: else fi; stripe = 0 };
	over++
}

proctype Scheduler()
{
#ifdef LEFT
	bit left;

	/* The task checks whether the job is waiting, but only deletes the row at commit. */
	left = place != SUSPENDED;
	lock();
#ifndef LEFT_NOT_CHECKED
	left = left && place != SUSPENDED;
#endif
	d_step { if :: left -> row = 0 :: else fi; stripe = 0 };
#endif
	over++
}

init
{
	atomic {
#if defined(LEFT) || defined(ROW_FROM_SPAWN)
		row = 1;
#endif
		run Parent(); run Child(); run Scheduler()
	};
	over == 3 -> assert(LOST || place == READY)
}
