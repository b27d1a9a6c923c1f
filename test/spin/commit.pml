/*
 * Models the order of waits during a commit. Finisher finishes a job that may have dependents, and
 * enqueues to a queue that is about to be dropped. Dropper holds that queue's lock from the time of
 * its call. It may then start waiting for a job in Finisher's queue, and at commit it takes the
 * stripe that Finisher needs.
 *
 * A commit must wait for the queue lock first, before it is counted or holds a stripe, because the
 * lock holder may wait for both. The variants COUNTS_FIRST and STRIPE_FIRST each disable half of
 * this rule.
 */
byte queue, stripe, ending;

inline take(lock, me)
{
	atomic { lock == 0 -> lock = me }
}

proctype Finisher()
{
#ifdef COUNTS_FIRST
	ending++;
#endif
#ifdef STRIPE_FIRST
	take(stripe, 1);
#endif
	take(queue, 1);
#ifndef COUNTS_FIRST
	ending++;
#endif
#ifndef STRIPE_FIRST
	take(stripe, 1);
#endif
	d_step { queue = 0; stripe = 0; ending = 0 }
}

proctype Dropper()
{
	take(queue, 2);
	if
	:: true -> ending == 0		/* to watch the queue, wait for in-progress commits */
	:: skip
	fi;
	take(stripe, 2);
	d_step { queue = 0; stripe = 0 }
}

init
{
	atomic { run Finisher(); run Dropper() }
}
