/*-------------------------------------------------------------------------
 *
 * executor_share.c
 *		Shares executors among databases and queues, so that none can monopolize them.
 *
 * Three rules apply, from the mildest to the hardest:
 * - A queue leaves the last free executor to queues that have none (see capacity_for()).
 * - If a database finds no free slot, a database that has more of them gives one up between two
 *   jobs (see must_share()).
 * - If a queue has no executor, and all that could make way are in long runs, one run is
 *   interrupted. This is called preemption. Its job is ready again, and no attempt is counted.
 *
 * Preemption wastes work, so it picks the heaviest user's most recent run, and never the only run.
 * The oldest runs therefore always finish. For a while afterward, the preempted queue neither takes
 * the last free executor nor preempts others. Otherwise, two queues with long jobs would keep
 * interrupting each other.
 *
 * JobqShared.executor_lock protects all that the rules look at.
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

/* How long a queue counts as preempted. */
#define PREEMPTED_FOR (5 * USECS_PER_MINUTE)

static bool
was_preempted(const QueueSlot *queue)
{
	TimestampTz now;

	if (queue->preempted_at == 0)
		return false;
	now = GetCurrentTimestamp();
	return queue->preempted_at <= now && now - queue->preempted_at < PREEMPTED_FOR;
}

/* Returns true if another queue of the server has handlers, but no executor. */
static bool
another_queue_has_none(const QueueSlot *queue)
{
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *other = &jobq_queues[q];
		bool has_one = other == queue || pg_atomic_read_u32(&other->handlers) == 0;

		for (int i = 0; i < jobq_max_executors && !has_one; i++)
			has_one = executor_slot_works_for(&jobq_executors[i], other);
		if (!has_one)
			return true;
	}
	return false;
}

/*
 * Returns how many more executors may work for a queue now. slot is the one that asks, or -1. The
 * caller holds executor_lock.
 *
 * The handlers of the queue set a limit. Besides, a queue leaves the last free executor to the
 * others, as long as one of them has handlers, but no executor. Otherwise the first job of that
 * queue would wait until a job of this one ends, which can take hours. But each queue can have one
 * executor, unless it was preempted.
 */
static int
capacity_for(QueueSlot *queue, int slot)
{
	int capacity = (int) pg_atomic_read_u32(&queue->handlers);
	int working = 0;
	int free = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
	{
		if (i == slot || jobq_executors[i].queue_id == 0)
			free++;
		else if (executor_slot_works_for(&jobq_executors[i], queue))
			working++;
	}
	capacity = Max(capacity - working, 0);
	if (capacity >= free && another_queue_has_none(queue))
		capacity = min_int64(capacity, max_int64(free - 1, working == 0 && !was_preempted(queue)));
	return capacity;
}

/* Returns how many more executors may work for a queue now. */
int
executor_share_capacity(QueueSlot *queue)
{
	int capacity;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	capacity = capacity_for(queue, -1);
	LWLockRelease(&jobq_shared->executor_lock);
	return capacity;
}

/*
 * Assigns the process of the slot to a queue. Returns false if the queue has as many executors as
 * it may have.
 */
bool
executor_share_take_queue(int slot, QueueSlot *queue)
{
	TimestampTz now = GetCurrentTimestamp();
	bool taken;

	Assert(jobq_executors[slot].pid == MyProcPid);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	taken = queue->db_oid == MyDatabaseId && capacity_for(queue, slot) > 0;
	if (taken)
	{
		jobq_executors[slot].queue_id = queue->queue_id;
		jobq_executors[slot].busy_since = now;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return taken;
}

/* Returns how much a queue with ready jobs needs an executor. */
ExecutorNeed
executor_share_need(QueueSlot *queue)
{
	if (executor_slot_executing(queue->db_oid, queue->queue_id) > 0)
		return NEED_MORE;
	return was_preempted(queue) ? NEED_AGAIN : NEED_FIRST;
}

static int
slots_of(Oid db_oid)
{
	int n = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
		n += jobq_executors[i].db_oid == db_oid;
	return n;
}

/*
 * Returns true if an executor must give up its slot for another database: if that one has at least
 * two less. first means that a queue there has no executor. Then one less is enough, and an idle
 * executor always makes way.
 */
static bool
must_share(const ExecutorSlot *e, bool idle, Oid other, bool first)
{
	if (e->db_oid == other)
		return false;
	return (idle && first) || slots_of(e->db_oid) >= slots_of(other) + (first ? 1 : 2);
}

/*
 * Returns true if another database needs the slot of this process more. The process must then exit.
 * Call it between jobs. idle is true if the process has found none.
 */
bool
executor_share_give_up(int slot, bool idle)
{
	ExecutorSlot *e = &jobq_executors[slot];
	Oid wanted_by;
	bool gives;

	if (!OidIsValid(jobq_shared->executor_wanted_by))
		return false; /* the usual case needs no lock */
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	wanted_by = jobq_shared->executor_wanted_by;
	gives =
		OidIsValid(wanted_by) && must_share(e, idle, wanted_by, jobq_shared->executor_wanted_first);
	if (gives)
	{
		executor_slot_request_exit(e, GetCurrentTimestamp());
		jobq_shared->executor_wanted_by = InvalidOid;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return gives;
}

/*
 * Returns how much of the server the user of an executor has. What counts first is the number of
 * executors of its database, then that of its role, then that of its queue.
 */
static int64
usage_of(const ExecutorSlot *e)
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

/* Returns true if an executor should have exited long ago, but its handler ignores interrupts. */
static bool
is_stuck(const ExecutorSlot *e, TimestampTz now)
{
	return e->leave && e->interrupt_at < now - EXECUTOR_LONGEST_EXIT;
}

/*
 * Returns the executor to preempt for a queue of this database. Returns NULL if one that could make
 * way may soon do so by itself, or if there is only one.
 */
static ExecutorSlot *
find_victim(Oid db_oid, TimestampTz now)
{
	ExecutorSlot *victim = NULL;
	int64 greatest = 0;
	int candidates = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];
		int64 usage;

		if (!OidIsValid(e->db_oid) ||
			(e->db_oid != db_oid && !must_share(e, e->queue_id == 0, db_oid, true)))
			continue;
		if (is_stuck(e, now))
			continue;
		if (e->queue_id == 0 || now - e->busy_since < jobq_preempt_after * INT64CONST(1000))
			return NULL;
		candidates++;
		usage = usage_of(e);
		if (victim == NULL || usage > greatest ||
			(usage == greatest && e->busy_since > victim->busy_since))
		{
			victim = e;
			greatest = usage;
		}
	}
	return candidates > 1 ? victim : NULL;
}

/* Has an executor exit, and interrupt its run at the time until. */
static void
preempt(ExecutorSlot *victim, TimestampTz now, TimestampTz until)
{
	Assert(victim->queue_id != 0);

	executor_slot_request_exit(victim, until);
	executor_slot_rouse(victim);
	for (int q = 0; q < jobq_max_queues; q++)
		if (executor_slot_works_for(victim, &jobq_queues[q]))
			jobq_queues[q].preempted_at = now;
}

/* Withdraws the request of executor_share_ask(). The launcher repeats it if it is still needed. */
void
executor_share_forget_request(void)
{
	if (!OidIsValid(jobq_shared->executor_wanted_by))
		return;
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_shared->executor_wanted_by = InvalidOid;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Asks the executors to free a slot for a database, unless one of them is about to exit anyway. An
 * earlier request of another database comes first.
 */
void
executor_share_ask(Oid db_oid, ExecutorNeed need)
{
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz until = now + jobq_stop_timeout * INT64CONST(1000);
	bool leaving = false;
	ExecutorSlot *victim = NULL;
	int pid = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
		leaving |= jobq_executors[i].leave && jobq_executors[i].interrupt_at <= until &&
				   !is_stuck(&jobq_executors[i], now);
	if (!leaving && !OidIsValid(jobq_shared->executor_wanted_by))
	{
		for (int i = 0; i < jobq_max_executors; i++)
		{
			ExecutorSlot *e = &jobq_executors[i];

			if (e->latch == NULL || !must_share(e, e->queue_id == 0, db_oid, need != NEED_MORE))
				continue;
			jobq_shared->executor_wanted_by = db_oid;
			jobq_shared->executor_wanted_first = need != NEED_MORE;
			executor_slot_rouse(e); /* it may be idle */
		}
	}
	if (!leaving && need == NEED_FIRST && jobq_preempt_after > 0)
		victim = find_victim(db_oid, now);
	if (victim)
	{
		preempt(victim, now, until);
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
