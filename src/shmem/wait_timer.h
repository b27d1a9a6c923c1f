/* wait_timer.h: a timer shared by all processes waiting for the same jobs */
#ifndef JOBQ_WAIT_TIMER_H
#define JOBQ_WAIT_TIMER_H

#include <limits.h>

#include "datatype/timestamp.h"
#include "storage/spin.h"

/* Sleep duration that means "no timeout". */
#define WAIT_FOREVER LONG_MAX

typedef struct WaitTimer
{
	slock_t mutex;
	int owner_pid;  /* process that will wake at the deadline, or 0 */
	int64 deadline; /* in microseconds, on the monotonic clock */
	bool vacant;    /* the next process that checks for jobs becomes responsible for the timer */
	/* Number of waiters to wake when the timer is released. Reset to 0 by wait_timer_arm(). */
	int nsuccessors;
} WaitTimer;

extern void wait_timer_init(WaitTimer *timer);
extern long wait_timer_delay_ms(TimestampTz now, TimestampTz time);
extern bool wait_timer_begin_check(WaitTimer *timer);
extern long wait_timer_arm(WaitTimer *timer, long ms);
extern bool wait_timer_release(WaitTimer *timer, bool owns_timer);
extern void wait_timer_vacate(WaitTimer *timer);
extern int wait_timer_num_successors(WaitTimer *timer);

#endif
