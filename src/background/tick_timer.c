/*-------------------------------------------------------------------------
 *
 * tick_timer.c
 *		A periodic timer that doesn't wake the process.
 *
 * PostgreSQL's own timeouts set the latch whenever they fire, and with log_lock_waits, a process
 * that is waiting for a lock logs that at each wakeup. So we use them only if we can't have a POSIX
 * timer.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>
#include <time.h>
#include <unistd.h>

#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "background/tick_timer.h"

#if defined(_POSIX_TIMERS) && _POSIX_TIMERS > 0
#define HAVE_POSIX_TIMERS
#endif

static TimeoutId timeout;

#ifdef HAVE_POSIX_TIMERS
static timer_t timer;
static void (*posix_tick)(void); /* NULL unless we have the timer */

static void
handle_signal(SIGNAL_ARGS)
{
	int save_errno = errno;

	posix_tick();
	errno = save_errno;
}
#endif

/* Create the timer, which will call "tick" from a signal handler. */
void
tick_timer_init(void (*tick)(void))
{
#ifdef HAVE_POSIX_TIMERS
	struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR2};

	if (timer_create(CLOCK_MONOTONIC, &event, &timer) == 0)
	{
		posix_tick = tick;
		pqsignal(SIGUSR2, handle_signal);
		return;
	}
#endif
	timeout = RegisterTimeout(USER_TIMEOUT, tick);
}

/* Tick every interval_ms, which must be less than a second, or stop if that is 0. */
void
tick_timer_set(int interval_ms)
{
#ifdef HAVE_POSIX_TIMERS
	struct timespec interval = {.tv_nsec = interval_ms * 1000000L};

	if (posix_tick)
	{
		(void) timer_settime(timer, 0, &(struct itimerspec) {interval, interval}, NULL);
		return;
	}
#endif
	if (interval_ms > 0)
		enable_timeout_every(timeout, GetCurrentTimestamp() + interval_ms * 1000, interval_ms);
	else
		disable_timeout(timeout, false);
}
