/*-------------------------------------------------------------------------
 *
 * executor_share.c
 *		Shares executors among databases and queues, so that none can monopolize them.
 *
 * There are three mechanisms, from least to most disruptive:
 * - The last free executor is held back for queues that have none (see remaining_capacity()).
 * - If a database can't get a slot, a database with more slots yields one between jobs (see
 *   must_yield_slot()).
 * - If a queue has no executor and all the candidates are busy with long jobs, one of them is
 *   preempted. Its job is interrupted and requeued without using an attempt.
 *
 * Preemption wastes work, so it picks the heaviest user's most recent run, and never the only run.
 * The oldest runs therefore always finish. For a while afterward, the preempted queue neither takes
 * the last free executor nor preempts others. Otherwise, two queues with long jobs would keep
 * interrupting each other.
 *
 * All the state involved is protected by JobqShared.executor_lock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/guc.h"
#include "base/minmax.h"
#include "shmem/executor_share.h"
#include "shmem/executor_slots.h"

/* How long a queue is considered recently preempted. */
#define PREEMPTION_PENALTY_USECS (5 * USECS_PER_MINUTE)

static bool
was_recently_preempted(const QueueSlot *queue)
{
	TimestampTz now;

	if (queue->preempted_at == 0)
		return false;
	now = GetCurrentTimestamp();
	return queue->preempted_at <= now && now - queue->preempted_at < PREEMPTION_PENALTY_USECS;
}

/* Does any other queue, in any database, have handlers but no executor? */
static bool
other_queue_lacks_executor(const QueueSlot *queue)
{
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *other = &jobq_queues[q];
		bool has_executor = other == queue || pg_atomic_read_u32(&other->max_executors) == 0;

		for (int i = 0; i < jobq_max_executors && !has_executor; i++)
			has_executor = executor_slot_serves_queue(&jobq_executors[i], other);
		if (!has_executor)
			return true;
	}
	return false;
}

/*
 * Return how many more executors may be assigned to a queue. slot is the calling executor's slot,
 * or -1 for other callers. The caller must hold executor_lock.
 *
 * Besides applying the limit set by the queue's handlers, we hold back the last free executor while
 * any other queue has handlers but no executor. Otherwise, that queue's first job could wait hours
 * for one of this queue's jobs to finish. A queue is always allowed its first executor, however,
 * unless it was recently preempted.
 */
static int
remaining_capacity(QueueSlot *queue, int slot)
{
	int capacity = (int) pg_atomic_read_u32(&queue->max_executors);
	int working = 0;
	int free = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
	{
		if (i == slot || jobq_executors[i].queue_id == 0)
			free++;
		else if (executor_slot_serves_queue(&jobq_executors[i], queue))
			working++;
	}
	capacity = Max(capacity - working, 0);
	if (capacity >= free && other_queue_lacks_executor(queue))
		capacity = min_int64(capacity,
							 max_int64(free - 1, working == 0 && !was_recently_preempted(queue)));
	return capacity;
}

/* Return how many more executors may be assigned to a queue. */
int
executor_share_capacity(QueueSlot *queue)
{
	int capacity;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	capacity = remaining_capacity(queue, -1);
	LWLockRelease(&jobq_shared->executor_lock);
	return capacity;
}

/*
 * Assign this executor to a queue. Returns false if the queue already has its share of executors.
 */
bool
executor_share_assign_queue(int slot, QueueSlot *queue)
{
	TimestampTz now = GetCurrentTimestamp();
	bool assigned;

	Assert(jobq_executors[slot].pid == MyProcPid);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	assigned = queue->db_oid == MyDatabaseId && remaining_capacity(queue, slot) > 0;
	if (assigned)
	{
		jobq_executors[slot].queue_id = queue->queue_id;
		jobq_executors[slot].busy_since = now;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return assigned;
}

/* Determine how urgently a queue with ready jobs needs an executor. */
ExecutorUrgency
executor_share_urgency(QueueSlot *queue)
{
	if (executor_slot_count_for_queue(queue->db_oid, queue->queue_id) > 0)
		return URGENCY_SCALE_UP;
	return was_recently_preempted(queue) ? URGENCY_PREEMPTED : URGENCY_STARVED;
}

static int
count_database_slots(Oid db_oid)
{
	int n = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
		n += jobq_executors[i].db_oid == db_oid;
	return n;
}

/*
 * Should executor e yield its slot to the other database?
 *
 * Normally it should if its own database has at least two more slots. If starved is true, meaning
 * that a queue in the other database has no executor at all, a difference of one is enough, and an
 * idle executor always yields.
 */
static bool
must_yield_slot(const ExecutorSlot *e, bool idle, Oid other, bool starved)
{
	if (e->db_oid == other)
		return false;
	return (idle && starved) ||
		   count_database_slots(e->db_oid) >= count_database_slots(other) + (starved ? 1 : 2);
}

/*
 * Check whether this executor should yield its slot to another database. If we return true, the
 * process must exit. Call this between jobs, with idle set if no job was found.
 */
bool
executor_share_maybe_yield(int slot, bool idle)
{
	ExecutorSlot *e = &jobq_executors[slot];
	Oid requester;
	bool yields;

	if (!OidIsValid(jobq_shared->executor_requester_db))
		return false; /* fast path, without the lock */
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	requester = jobq_shared->executor_requester_db;
	yields = OidIsValid(requester) &&
			 must_yield_slot(e, idle, requester, jobq_shared->requester_is_starved);
	if (yields)
	{
		executor_slot_request_exit(e, GetCurrentTimestamp());
		jobq_shared->executor_requester_db = InvalidOid;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return yields;
}

/*
 * Score an executor for preemption, so that the heaviest user scores highest. We rank by the number
 * of executors in the same database, breaking ties by role and then by queue.
 */
static int64
preemption_score(const ExecutorSlot *e)
{
	int64 n = jobq_max_executors + 1;
	int64 usage = 0;

	for (int i = 0; i < jobq_max_executors; i++)
	{
		const ExecutorSlot *other = &jobq_executors[i];

		if (other->db_oid == e->db_oid)
			usage += n * n + (other->queue_id == e->queue_id);
		if (other->role == e->role)
			usage += n;
	}
	return usage;
}

/* Is the executor long overdue to exit? This happens if its handler ignores interrupts. */
static bool
executor_exit_is_overdue(const ExecutorSlot *e, TimestampTz now)
{
	return e->exit_requested && e->interrupt_at < now - EXECUTOR_EXIT_TIMEOUT_USECS;
}

/*
 * Choose an executor to preempt on behalf of a queue in database db_oid. Returns NULL if there are
 * fewer than two candidates, or if any candidate may free up soon because it is idle or has been
 * busy for less than jobq.preempt_after.
 */
static ExecutorSlot *
find_executor_to_preempt(Oid db_oid, TimestampTz now)
{
	ExecutorSlot *victim = NULL;
	int64 max_usage = 0;
	int candidates = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];
		int64 usage;

		if (!OidIsValid(e->db_oid) ||
			(e->db_oid != db_oid && !must_yield_slot(e, e->queue_id == 0, db_oid, true)))
			continue;
		if (executor_exit_is_overdue(e, now))
			continue;
		if (e->queue_id == 0 || now - e->busy_since < jobq_preempt_after * INT64CONST(1000))
			return NULL;
		candidates++;
		usage = preemption_score(e);
		if (victim == NULL || usage > max_usage ||
			(usage == max_usage && e->busy_since > victim->busy_since))
		{
			victim = e;
			max_usage = usage;
		}
	}
	return candidates > 1 ? victim : NULL;
}

/*
 * Ask an executor to exit, interrupting its job at interrupt_at, and mark its queue as preempted.
 */
static void
preempt_executor(ExecutorSlot *victim, TimestampTz now, TimestampTz interrupt_at)
{
	Assert(victim->queue_id != 0);

	victim->preempted = true;
	executor_slot_request_exit(victim, interrupt_at);
	executor_slot_force_wake(victim);
	for (int q = 0; q < jobq_max_queues; q++)
		if (executor_slot_serves_queue(victim, &jobq_queues[q]))
			jobq_queues[q].preempted_at = now;
}

/* Cancel any pending slot request. The launcher will repeat the request if it is still needed. */
void
executor_share_cancel_request(void)
{
	if (!OidIsValid(jobq_shared->executor_requester_db))
		return;
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_shared->executor_requester_db = InvalidOid;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Ask the executors to free a slot for a database, unless one is about to exit anyway. A pending
 * request from another database takes precedence.
 */
void
executor_share_request_slot(Oid db_oid, ExecutorUrgency urgency)
{
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz interrupt_at = now + jobq_stop_timeout * INT64CONST(1000);
	bool exit_pending = false;
	ExecutorSlot *victim = NULL;
	int pid = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
		exit_pending |= jobq_executors[i].exit_requested &&
						jobq_executors[i].interrupt_at <= interrupt_at &&
						!executor_exit_is_overdue(&jobq_executors[i], now);
	if (!exit_pending && !OidIsValid(jobq_shared->executor_requester_db))
	{
		for (int i = 0; i < jobq_max_executors; i++)
		{
			ExecutorSlot *e = &jobq_executors[i];

			if (e->latch == NULL ||
				!must_yield_slot(e, e->queue_id == 0, db_oid, urgency != URGENCY_SCALE_UP))
				continue;
			jobq_shared->executor_requester_db = db_oid;
			jobq_shared->requester_is_starved = urgency != URGENCY_SCALE_UP;
			executor_slot_force_wake(e); /* in case it is sleeping */
		}
	}
	if (!exit_pending && urgency == URGENCY_STARVED && jobq_preempt_after > 0)
		victim = find_executor_to_preempt(db_oid, now);
	if (victim)
	{
		preempt_executor(victim, now, interrupt_at);
		pid = victim->pid;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	if (pid != 0)
		ereport(LOG, (errmsg("preempting jobq handler in process %d to free an executor for "
							 "another queue",
							 pid),
					  errdetail("The job will be requeued without using an attempt."),
					  errhint("Consider increasing jobq.max_executors or jobq.preempt_after.")));
}
