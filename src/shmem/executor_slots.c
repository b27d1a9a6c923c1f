/*-------------------------------------------------------------------------
 *
 * executor_slots.c
 *		The slots of the executors, which are the processes that run handlers.
 *
 * The scheduler reserves a slot and asks the postmaster for a process. The process enters the slot,
 * and leaves it when it exits.
 *
 * Only the slot records for which queue and which handler its process works. To apply a limit, the
 * functions here count slots. So a process that has ended never uses up a limit.
 *
 * All queues of all databases share the slots. Two rules give each of them its part:
 * - A queue leaves the last free executor to queues that have none (see capacity_for()).
 * - If a database finds no free slot, a database that has more of them gives one up after a job
 *   (see must_share()).
 *
 * JobqShared.executor_lock protects the slots.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "shmem/executor_slots.h"

/* The slot of this process; NULL if it is not an executor. */
static ExecutorSlot *my_slot = NULL;

/* The database whose executors this transaction keeps from starting; NULL: none. */
static DbSlot *stopping_db = NULL;

/* A reserved slot is free again if its process has not entered it after this time. */
#define START_TIMEOUT (30 * USECS_PER_SEC)
/* A slot that was given up for another database can be used by all after this time. */
#define PROMISE_TIMEOUT (5 * USECS_PER_SEC)

static void
clear(ExecutorSlot *e)
{
	e->db_oid = InvalidOid;
	e->promised_to = InvalidOid;
	e->pid = 0;
	e->latch = NULL;
	e->key = 0;
	e->leave = false;
	e->queue_id = 0;
	e->handler = 0;
	e->job_id = 0;
	e->cancel = false;
	e->progress_job = 0;
	pg_atomic_write_u32(&e->idle, 0);
}

static int
slots_of(Oid db_oid)
{
	int n = 0;

	for (int i = 0; i < jobq_max_executors; i++)
		n += jobq_executors[i].db_oid == db_oid;
	return n;
}

/*
 * Returns true if a database must give up a slot for another one: if that one has none, or at least
 * two less. The caller holds executor_lock.
 */
static bool
must_share(Oid db_oid, Oid other)
{
	int theirs = slots_of(other);

	return db_oid != other && slots_of(db_oid) >= (theirs > 0 ? theirs + 2 : 1);
}

/* Asks for a slot of another database, if one must share. The caller holds executor_lock. */
static void
ask_for_slot(Oid db_oid)
{
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e->latch == NULL || !must_share(e->db_oid, db_oid))
			continue;
		jobq_shared->executor_wanted_by = db_oid;
		SetLatch(e->latch); /* it may be idle */
	}
}

/*
 * Reserves a free slot for a database and returns its index, or -1 if no slot is free. Then another
 * database may give one up, so the caller tries again after a while.
 */
int
executor_slot_reserve(Oid db_oid)
{
	TimestampTz now = clock_now();
	int slot = -1;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors && slot < 0; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (OidIsValid(e->db_oid))
			continue;
		if (OidIsValid(e->promised_to) && e->promised_to != db_oid && e->reserved_at <= now &&
			now - e->reserved_at < PROMISE_TIMEOUT)
			continue;
		clear(e);
		e->db_oid = db_oid;
		e->reserved_at = now;
		slot = i;
	}
	if (slot < 0)
		ask_for_slot(db_oid);
	else if (jobq_shared->executor_wanted_by == db_oid)
		jobq_shared->executor_wanted_by = InvalidOid;
	LWLockRelease(&jobq_shared->executor_lock);
	return slot;
}

/*
 * Returns true if another database needs the slot of this process more. The process must then exit,
 * and the slot is promised to that database. Call it between jobs.
 */
bool
executor_slot_give_up(int slot)
{
	Oid wanted_by;
	bool gives;

	if (!OidIsValid(jobq_shared->executor_wanted_by))
		return false; /* the usual case needs no lock */
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	wanted_by = jobq_shared->executor_wanted_by;
	gives = OidIsValid(wanted_by) && must_share(MyDatabaseId, wanted_by);
	if (gives)
	{
		jobq_executors[slot].promised_to = wanted_by;
		jobq_shared->executor_wanted_by = InvalidOid;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return gives;
}

/* Frees a slot if the process pid has entered it, or, with pid 0, if no process has. */
void
executor_slot_free(int slot, int pid)
{
	ExecutorSlot *e = &jobq_executors[slot];

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	if (e->db_oid == MyDatabaseId && e->pid == pid)
	{
		Oid next = e->promised_to;

		clear(e);
		e->promised_to = next;
		e->reserved_at = clock_now();
	}
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Frees the slots of a database whose processes did not start in time. Their scheduler has ended
 * since, or it would have freed them.
 */
void
executor_slot_forget_lost(Oid db_oid)
{
	TimestampTz now = clock_now();

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e->db_oid == db_oid && e->pid == 0 &&
			(e->reserved_at > now || now - e->reserved_at > START_TIMEOUT))
			clear(e);
	}
	LWLockRelease(&jobq_shared->executor_lock);
}

ExecutorSlotCount
executor_slot_count(Oid db_oid)
{
	ExecutorSlotCount count = {0, 0, 0};

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		count.free += !OidIsValid(e->db_oid);
		count.ours += e->db_oid == db_oid;
		count.without_queue += e->db_oid == db_oid && e->queue_id == 0 && !e->leave;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return count;
}

/*
 * Lets this process enter a slot that was reserved for its database. key identifies the leases of
 * the process. Returns false if the process came too late: the slot was freed, or another one has
 * it.
 */
bool
executor_slot_enter(int slot, int64 key)
{
	ExecutorSlot *e = &jobq_executors[slot];
	bool ours;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	ours = e->db_oid == MyDatabaseId && e->pid == 0;
	if (ours)
	{
		e->pid = MyProcPid;
		e->latch = MyLatch;
		e->key = key;
		my_slot = e;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return ours;
}

/*
 * If this process is an executor, lets other sessions see what the running handler has stored as
 * the progress of a job. They see a value that does not fit after the commit, and until then the
 * last committed one.
 */
void
executor_slot_set_progress(int64 job_id, int64 token, const struct varlena *value)
{
	bool fits = VARSIZE(value) <= EXECUTOR_PROGRESS_BYTES;

	if (my_slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	my_slot->progress_job = fits ? job_id : 0;
	my_slot->progress_token = token;
	if (fits)
		memcpy(my_slot->progress, value, VARSIZE(value));
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Returns a copy of the progress that a handler has stored for a job in the attempt with this
 * token, or NULL if there is none.
 */
struct varlena *
executor_slot_progress(int64 job_id, int64 token)
{
	struct varlena *value = palloc(EXECUTOR_PROGRESS_BYTES);
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors && !found; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		found =
			e->db_oid == MyDatabaseId && e->progress_job == job_id && e->progress_token == token;
		if (found)
			memcpy(value, e->progress, EXECUTOR_PROGRESS_BYTES);
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return found ? value : NULL;
}

/* Returns true if this process is an executor. */
bool
executor_slot_is_mine(void)
{
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors && !found; i++)
		found = jobq_executors[i].pid == MyProcPid;
	LWLockRelease(&jobq_shared->executor_lock);
	return found;
}

/* Returns the number of executors that work for a queue. */
int
executor_slot_executing(Oid db_oid, int32 queue_id)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
		n += jobq_executors[i].db_oid == db_oid && jobq_executors[i].queue_id == queue_id;
	LWLockRelease(&jobq_shared->executor_lock);
	return n;
}

/* Returns true if the executor runs jobs of the queue. */
static inline bool
works_for(const ExecutorSlot *e, const QueueSlot *queue)
{
	return e->queue_id == queue->queue_id && e->db_oid == queue->db_oid;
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
			has_one = works_for(&jobq_executors[i], other);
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
 * executor.
 */
static int
capacity_for(QueueSlot *queue, int slot)
{
	int capacity = (int) pg_atomic_read_u32(&queue->handlers);
	int working = 0;
	int free = 0;

	for (int i = 0; i < jobq_max_executors; i++)
	{
		if (i == slot || jobq_executors[i].queue_id == 0)
			free++;
		else if (works_for(&jobq_executors[i], queue))
			working++;
	}
	capacity = Max(capacity - working, 0);
	if (capacity >= free && another_queue_has_none(queue))
		capacity = Min(capacity, Max(free - 1, working == 0));
	return capacity;
}

/* Returns how many more executors may work for a queue now. */
int
executor_slot_capacity(QueueSlot *queue)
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
executor_slot_take_queue(int slot, QueueSlot *queue)
{
	bool taken;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	taken = queue->db_oid == MyDatabaseId && capacity_for(queue, slot) > 0;
	if (taken)
		jobq_executors[slot].queue_id = queue->queue_id;
	LWLockRelease(&jobq_shared->executor_lock);
	return taken;
}

/*
 * Wakes the other executors of this database, since one of them may wait for a handler. The caller
 * holds executor_lock.
 */
static void
wake_others(int slot)
{
	for (int i = 0; i < jobq_max_executors; i++)
		if (i != slot && jobq_executors[i].db_oid == MyDatabaseId && jobq_executors[i].latch)
			SetLatch(jobq_executors[i].latch);
}

void
executor_slot_leave_queue(int slot)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].queue_id = 0;
	jobq_executors[slot].handler = 0;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Notes that the process of the slot runs a handler of its queue. Returns false if other processes
 * already run that handler as often as concurrency allows. The latch of this process is set when
 * one of them has finished.
 */
bool
executor_slot_take_handler(int slot, uint32 handler, int concurrency)
{
	int others = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		others += i != slot && e->db_oid == MyDatabaseId &&
				  e->queue_id == jobq_executors[slot].queue_id && e->handler == handler;
	}
	if (others < concurrency)
		jobq_executors[slot].handler = handler;
	LWLockRelease(&jobq_shared->executor_lock);
	return others < concurrency;
}

void
executor_slot_leave_handler(int slot)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].handler = 0;
	wake_others(slot);
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Notes the job that the process of the slot runs next. From now on, executor_slot_cancel() reaches
 * this job, and no longer the one before. So call this before you check whether the job was
 * cancelled already.
 */
void
executor_slot_begin_job(int slot, int64 job_id)
{
	ExecutorSlot *e = &jobq_executors[slot];

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	e->job_id = job_id;
	e->cancel = false;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * After the commit of a cancel(): has the executor that runs this job interrupt it. Does nothing if
 * no executor runs the job, or not any more. It cannot fail.
 */
void
executor_slot_cancel(Oid db_oid, int64 job_id)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
		if (jobq_executors[i].db_oid == db_oid && jobq_executors[i].job_id == job_id)
			jobq_executors[i].cancel = true;
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Returns true if the executor that marks its leases with this key still exists. */
bool
executor_slot_has_key(int64 key)
{
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors && !found; i++)
		found = OidIsValid(jobq_executors[i].db_oid) && jobq_executors[i].key == key;
	LWLockRelease(&jobq_shared->executor_lock);
	return found;
}

/*
 * Notes that a job is ready, but that no executor was free for it. If wake_scheduler is true, wakes
 * the scheduler, which can start one.
 */
static void
want_executor(DbSlot *db, bool wake_scheduler)
{
	bool was;

	SpinLockAcquire(&db->mutex);
	was = db->executors_wanted;
	db->executors_wanted = true;
	SpinLockRelease(&db->mutex);
	if (!was && wake_scheduler)
		shmem_wake_scheduler(db);
}

/* Returns true if want_executor() has left a note, and removes the note. */
bool
executor_slot_clear_want(DbSlot *db)
{
	bool was;

	SpinLockAcquire(&db->mutex);
	was = db->executors_wanted;
	db->executors_wanted = false;
	SpinLockRelease(&db->mutex);
	return was;
}

/*
 * Wakes idle executors for n tickets of a queue. If too few are idle, and this database does not
 * have all slots, asks the scheduler to start more. It cannot fail.
 */
void
executor_slot_wake_for(DbSlot *db, QueueSlot *queue, int n)
{
	Oid db_oid = db->db_oid;
	int allowed = (int) Min(pg_atomic_read_u32(&queue->handlers), (uint32) jobq_max_executors);
	bool may_start = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		may_start |= jobq_executors[i].db_oid != db_oid;
		allowed -= works_for(&jobq_executors[i], queue);
	}
	n = Min(n, allowed);
	for (int i = 0; i < jobq_max_executors && n > 0; i++)
	{
		uint32 idle = 1;

		if (jobq_executors[i].db_oid != db_oid ||
			!pg_atomic_compare_exchange_u32(&jobq_executors[i].idle, &idle, 0))
			continue;
		SetLatch(jobq_executors[i].latch);
		n--;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	if (n > 0)
		want_executor(db, may_start);
}

/*
 * Asks all executors of a database to exit after their current job, or all executors of the server
 * if db_oid is InvalidOid. At the time until they interrupt that job. Returns the number of
 * executors that were asked.
 */
int
executor_slot_ask_to_leave(Oid db_oid, TimestampTz until)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (!OidIsValid(e->db_oid) || (OidIsValid(db_oid) && e->db_oid != db_oid))
			continue;
		e->interrupt_at = e->leave ? Min(e->interrupt_at, until) : until;
		e->leave = true;
		if (e->latch)
			SetLatch(e->latch);
		n++;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return n;
}

/* Keeps the scheduler from starting executors until the end of this transaction. */
void
executor_slot_prevent_starts(DbSlot *db)
{
	if (stopping_db != NULL)
		return;
	SpinLockAcquire(&db->mutex);
	db->stopping++;
	SpinLockRelease(&db->mutex);
	stopping_db = db;
}

/* At the end of a transaction: undoes executor_slot_prevent_starts(). It cannot fail. */
void
executor_slot_allow_starts(void)
{
	if (stopping_db == NULL)
		return;
	SpinLockAcquire(&stopping_db->mutex);
	stopping_db->stopping--;
	SpinLockRelease(&stopping_db->mutex);
	shmem_tell_scheduler(stopping_db, TASK_START_EXECUTORS, DT_NOBEGIN);
	stopping_db = NULL;
}
