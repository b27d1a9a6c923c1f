/*-------------------------------------------------------------------------
 *
 * wait_timer.c
 *		A timer shared by all processes waiting for the same jobs.
 *
 * When a job becomes due or a rate limit opens, there is no commit to wake anyone. If every waiter
 * set its own timeout, each such job would wake all of them. Instead, the waiter with the earliest
 * deadline owns the timer, and the others sleep until they are woken. Each waiter repeats these
 * steps:
 *
 * - Call wait_timer_begin_check().
 * - Check for jobs, and exit the loop if there are any.
 * - Sleep for wait_timer_arm() milliseconds.
 *
 * However it exits the loop, it must call wait_timer_release(). README.md explains the rules. These
 * functions cannot fail, and never wake a process themselves.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "portability/instr_time.h"
#include "utils/timestamp.h"

#include "shmem/wait_timer.h"

/* Sleeps are rounded up to milliseconds, so deadlines for the same event differ by this much. */
#define ROUNDING_USECS 1000

void
wait_timer_init(WaitTimer *timer)
{
	memset(timer, 0, sizeof(*timer));
	SpinLockInit(&timer->mutex);
}

/* Return the number of milliseconds to sleep until "time", which may be infinite or in the past. */
long
wait_timer_delay_ms(TimestampTz now, TimestampTz time)
{
	if (TIMESTAMP_IS_NOEND(time))
		return WAIT_FOREVER;
	return time > now ? TimestampDifferenceMilliseconds(now, Min(time, now + USECS_PER_DAY)) : 1;
}

/*
 * Call this before checking for jobs. Returns true if the caller owned the timer or has just taken
 * over a vacant one. Other waiters then rely on the caller until it arms or releases the timer.
 */
bool
wait_timer_begin_check(WaitTimer *timer)
{
	bool owns_timer;

	SpinLockAcquire(&timer->mutex);
	owns_timer = timer->vacant || timer->owner_pid == MyProcPid;
	timer->vacant = false;
	if (timer->owner_pid == MyProcPid)
		timer->owner_pid = 0;
	SpinLockRelease(&timer->mutex);
	return owns_timer;
}

/*
 * Ensure that some waiter checks for jobs within ms milliseconds. Returns how long the caller may
 * sleep: ms if it now owns the timer, otherwise WAIT_FOREVER.
 */
long
wait_timer_arm(WaitTimer *timer, long ms)
{
	instr_time now;
	int64 deadline;
	bool is_owner;

	INSTR_TIME_SET_CURRENT(now);
	deadline = (int64) INSTR_TIME_GET_MICROSEC(now) + Min(ms, INT_MAX) * INT64CONST(1000);
	SpinLockAcquire(&timer->mutex);
	is_owner = ms != WAIT_FOREVER &&
			   (timer->owner_pid == 0 || deadline + ROUNDING_USECS < timer->deadline);
	if (is_owner)
	{
		timer->owner_pid = MyProcPid;
		timer->deadline = deadline;
	}
	timer->nsuccessors = 0;
	SpinLockRelease(&timer->mutex);
	return is_owner ? ms : WAIT_FOREVER;
}

/*
 * Release the timer when done waiting. Returns true if other waiters were relying on the caller,
 * which must then wake wait_timer_num_successors() of them.
 *
 * The number to wake doubles with each release, until some waiter finds no job. Thus, when many
 * jobs become available at once, as after a cool-down, it takes only a few rounds to wake even a
 * large number of workers.
 */
bool
wait_timer_release(WaitTimer *timer, bool owns_timer)
{
	SpinLockAcquire(&timer->mutex);
	if (timer->owner_pid == MyProcPid)
	{
		timer->owner_pid = 0;
		owns_timer = true;
	}
	if (owns_timer)
	{
		timer->vacant = true;
		timer->nsuccessors = Min(Max(2 * timer->nsuccessors, 1), MaxBackends);
	}
	SpinLockRelease(&timer->mutex);
	return owns_timer;
}

/*
 * Make the next waiter that checks for jobs take over the timer, because the current deadline may
 * be too late. The caller must wake a waiter.
 */
void
wait_timer_vacate(WaitTimer *timer)
{
	SpinLockAcquire(&timer->mutex);
	timer->vacant = true;
	SpinLockRelease(&timer->mutex);
}

/* Return how many waiters to wake to take over the timer, or 0 if it isn't vacant. */
int
wait_timer_num_successors(WaitTimer *timer)
{
	int n;

	SpinLockAcquire(&timer->mutex);
	n = timer->vacant ? Max(timer->nsuccessors, 1) : 0;
	SpinLockRelease(&timer->mutex);
	return n;
}
