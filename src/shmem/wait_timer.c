/*-------------------------------------------------------------------------
 *
 * wait_timer.c
 *		One timer for all processes that wait for the same jobs.
 *
 * No commit announces that a job has become due, or that a rate limit has opened. If every waiter
 * set a timeout for that moment, each such job would wake all of them. Instead, the waiter with the
 * earliest deadline becomes the keeper, and the others sleep until they are woken. A waiter runs
 * this loop:
 *
 *		wait_timer_begin_check()
 *		check for jobs, and leave the loop if there is one
 *		sleep for wait_timer_arm() milliseconds
 *
 * However it leaves the loop, it calls wait_timer_release(). README.md explains the rules. None of
 * these functions can fail, or wakes a process itself.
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

/* Returns how many milliseconds to sleep for a deadline, which may be past or infinite. */
long
wait_timer_delay_ms(TimestampTz now, TimestampTz time)
{
	if (TIMESTAMP_IS_NOEND(time))
		return WAIT_FOREVER;
	return time > now ? TimestampDifferenceMilliseconds(now, Min(time, now + USECS_PER_DAY)) : 1;
}

/*
 * Call this before checking for jobs. Returns true if the caller was the keeper or has filled a
 * vacancy. It is then on duty: others rely on it until it arms the timer or resigns.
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
 * Ensures that some waiter checks for jobs within ms milliseconds. Returns how long the caller may
 * sleep: ms if it has become the keeper, or else WAIT_FOREVER.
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
 * Call this when leaving the waiters. Returns true if others relied on the caller, which must then
 * wake wait_timer_num_successors() of them.
 *
 * That number doubles until a waiter finds no job. A backlog that becomes available all at once,
 * as after a cool-down, therefore reaches a large fleet in a few rounds.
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

/* Records that the deadline may now be too late. The caller must wake a waiter. */
void
wait_timer_vacate(WaitTimer *timer)
{
	SpinLockAcquire(&timer->mutex);
	timer->vacant = true;
	SpinLockRelease(&timer->mutex);
}

/* Returns how many waiters to wake for a vacancy, or 0 if there is no vacancy. */
int
wait_timer_num_successors(WaitTimer *timer)
{
	int n;

	SpinLockAcquire(&timer->mutex);
	n = timer->vacant ? Max(timer->nsuccessors, 1) : 0;
	SpinLockRelease(&timer->mutex);
	return n;
}
