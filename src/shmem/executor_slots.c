/*-------------------------------------------------------------------------
 *
 * executor_slots.c
 *		The slots of the executors, which are the processes that run handlers.
 *
 * The launcher reserves a slot and asks the postmaster for a process. The process enters the slot,
 * and leaves it when it exits.
 *
 * Only the slot records for which queue and which handler its process works. To apply a limit, the
 * functions here count slots. So a process that has ended never uses up a limit.
 *
 * All queues of all databases share the slots, by the rules in executor_share.c.
 *
 * JobqShared.executor_lock protects the slots.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/compat.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "shmem/executor_slots.h"

/* The slot of this process; NULL if it is not an executor. */
static ExecutorSlot *my_slot = NULL;

/* The database whose executors this transaction keeps from starting; NULL: none. */
static DbSlot *start_blocked_db = NULL;

static void
clear_slot(ExecutorSlot *e)
{
	Assert(LWLockHeldByMeInMode(&jobq_shared->executor_lock, LW_EXCLUSIVE));

	e->db_oid = InvalidOid;
	e->role = InvalidOid;
	e->pid = 0;
	e->latch = NULL;
	e->liveness_key = 0;
	e->exit_requested = false;
	e->queue_id = 0;
	e->handler_id = 0;
	e->job_id = 0;
	e->cancel_requested = false;
	e->progress_job_id = 0;
	pg_atomic_write_u32(&e->idle, 0);
}

/* Reserves a free slot for a database. Only the launcher calls this. */
void
executor_slot_reserve(int slot, Oid db_oid)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].db_oid = db_oid;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Frees a slot if the process pid has entered it, or, with pid 0, if it is reserved and no process
 * has. Returns true if it was freed.
 */
bool
executor_slot_free(int slot, int pid)
{
	ExecutorSlot *e = &jobq_executors[slot];
	bool freed;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	freed = OidIsValid(e->db_oid) && e->pid == pid;
	if (freed)
		clear_slot(e);
	LWLockRelease(&jobq_shared->executor_lock);
	return freed;
}

/*
 * Notes that an executor has failed. The database gets no new one for a while, and for longer after
 * each further failure.
 */
void
executor_slot_record_failure(DbSlot *db)
{
	TimestampTz now = GetCurrentTimestamp();

	SpinLockAcquire(&db->mutex);
	db->executor_failures = Min(db->executor_failures + 1, 16);
	db->executor_backoff_until =
		now + Min((USECS_PER_SEC / 10) << db->executor_failures, EXECUTOR_MAX_BACKOFF_USECS);
	SpinLockRelease(&db->mutex);
}

/*
 * Has this executor exit after it has released its jobs. Its database gets no new one for length
 * microseconds. Returns false if the database had another pause within the last minute.
 */
bool
executor_slot_back_off(DbSlot *db, int64 delay_usecs)
{
	TimestampTz now = GetCurrentTimestamp();
	bool first;

	SpinLockAcquire(&db->mutex);
	first = db->executor_backoff_until < now - USECS_PER_MINUTE;
	db->executor_backoff_until = now + delay_usecs;
	SpinLockRelease(&db->mutex);
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	if (!my_slot->exit_requested)
		executor_slot_request_exit(my_slot, now + jobq_stop_timeout * INT64CONST(1000));
	LWLockRelease(&jobq_shared->executor_lock);
	return first;
}

ExecutorSlotCount
executor_slot_count(Oid db_oid)
{
	ExecutorSlotCount count = {0, 0, 0};

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		count.nfree += !OidIsValid(e->db_oid);
		count.num_in_database += e->db_oid == db_oid;
		count.num_unassigned += e->db_oid == db_oid && e->queue_id == 0 && !e->exit_requested;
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
executor_slot_attach(int slot, int64 key)
{
	ExecutorSlot *e = &jobq_executors[slot];
	bool attached;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	attached = e->db_oid == MyDatabaseId && e->pid == 0;
	if (attached)
	{
		e->pid = MyProcPid;
		e->latch = MyLatch;
		e->liveness_key = key;
		my_slot = e;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return attached;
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
	my_slot->progress_job_id = fits ? job_id : 0;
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
executor_slot_get_progress(int64 job_id, int64 token)
{
	struct varlena *value = palloc(EXECUTOR_PROGRESS_BYTES);
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors && !found; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		found =
			e->db_oid == MyDatabaseId && e->progress_job_id == job_id && e->progress_token == token;
		if (found)
			memcpy(value, e->progress, EXECUTOR_PROGRESS_BYTES);
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return found ? value : NULL;
}

/* Returns true if this process is an executor. */
bool
executor_slot_am_executor(void)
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
executor_slot_count_for_queue(Oid db_oid, int32 queue_id)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
		n += jobq_executors[i].db_oid == db_oid && jobq_executors[i].queue_id == queue_id;
	LWLockRelease(&jobq_shared->executor_lock);
	return n;
}

/* Wakes the executors of a database, except this process. */
void
executor_slot_wake_all(Oid db_oid)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e != my_slot && e->db_oid == db_oid && e->latch)
			executor_slot_force_wake(e);
	}
	LWLockRelease(&jobq_shared->executor_lock);
}

void
executor_slot_release_queue(int slot)
{
	Assert(my_slot == &jobq_executors[slot]);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].queue_id = 0;
	jobq_executors[slot].handler_id = 0;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Notes that the process of the slot runs a handler of its queue. Returns false if other processes
 * already run that handler as often as concurrency allows. The latch of this process is set when
 * one of them has finished.
 */
bool
executor_slot_acquire_handler(int slot, uint32 handler, int concurrency)
{
	int nrunning = 0;

	Assert(my_slot == &jobq_executors[slot]);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		nrunning += i != slot && e->db_oid == MyDatabaseId &&
					e->queue_id == jobq_executors[slot].queue_id && e->handler_id == handler;
	}
	if (nrunning < concurrency)
		jobq_executors[slot].handler_id = handler;
	LWLockRelease(&jobq_shared->executor_lock);
	return nrunning < concurrency;
}

void
executor_slot_release_handler(int slot)
{
	Assert(my_slot == &jobq_executors[slot]);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].handler_id = 0;
	LWLockRelease(&jobq_shared->executor_lock);
	executor_slot_wake_all(MyDatabaseId); /* one of them may wait for this handler */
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

	Assert(my_slot == &jobq_executors[slot]);

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	e->job_id = job_id;
	e->cancel_requested = false;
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
			jobq_executors[i].cancel_requested = true;
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Does the same for all jobs of a queue, except the one that this process runs. */
void
executor_slot_cancel_queue(Oid db_oid, int32 queue_id)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e != my_slot && e->db_oid == db_oid && e->queue_id == queue_id)
			e->cancel_requested = true;
	}
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Returns true if the executor that marks its leases with this key still exists. */
bool
executor_slot_key_is_live(int64 key)
{
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors && !found; i++)
		found = OidIsValid(jobq_executors[i].db_oid) && jobq_executors[i].liveness_key == key;
	LWLockRelease(&jobq_shared->executor_lock);
	return found;
}

/*
 * Notes that a job is ready, but that no executor was free for it. Returns true if there was no
 * such note before.
 */
bool
executor_slot_flag_demand(DbSlot *db)
{
	bool was_set;

	SpinLockAcquire(&db->mutex);
	was_set = db->executors_needed;
	db->executors_needed = true;
	SpinLockRelease(&db->mutex);
	return !was_set;
}

/* Returns true if executor_slot_flag_demand() has left a note, and removes the note. */
bool
executor_slot_clear_demand(DbSlot *db)
{
	bool was_set;

	SpinLockAcquire(&db->mutex);
	was_set = db->executors_needed;
	db->executors_needed = false;
	SpinLockRelease(&db->mutex);
	return was_set;
}

/* Wakes up to n idle executors, and returns the shortfall. The caller holds executor_lock. */
static int
wake_idle_executors(Oid db_oid, int n)
{
	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors && n > 0; i++)
	{
		uint32 idle = 1;

		if (jobq_executors[i].db_oid != db_oid ||
			!pg_atomic_compare_exchange_u32(&jobq_executors[i].idle, &idle, 0))
			continue;
		SetLatch(jobq_executors[i].latch);
		n--;
	}
	return n;
}

/* If the executors' timer is vacant, wakes idle executors to take it over. Cannot fail. */
void
executor_slot_wake_successors(DbSlot *db)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	(void) wake_idle_executors(db->db_oid, wait_timer_num_successors(&db->executor_timer));
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Wakes idle executors for n tickets of a queue. If too few are idle, asks the launcher to start
 * more. It cannot fail.
 */
void
executor_slot_wake_or_launch(DbSlot *db, QueueSlot *queue, int n)
{
	int allowed = (int) min_int64(pg_atomic_read_u32(&queue->max_executors), jobq_max_executors);

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_executors; i++)
		allowed -= executor_slot_serves_queue(&jobq_executors[i], queue);
	n = wake_idle_executors(db->db_oid, Min(n, allowed));
	LWLockRelease(&jobq_shared->executor_lock);
	if (n > 0 && executor_slot_flag_demand(db))
		shmem_wake_launcher();
}

/*
 * Asks all executors of a database to exit after their current job, or all executors of the server
 * if db_oid is InvalidOid. At the time until they interrupt that job. Returns the number of
 * executors that were asked.
 */
int
executor_slot_request_exit_all(Oid db_oid, TimestampTz interrupt_at)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (!OidIsValid(e->db_oid) || (OidIsValid(db_oid) && e->db_oid != db_oid))
			continue;
		executor_slot_request_exit(e, interrupt_at);
		if (e->latch)
			SetLatch(e->latch);
		n++;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return n;
}

/* Keeps the launcher from starting executors until the end of this transaction. */
void
executor_slot_prevent_starts(DbSlot *db)
{
	if (start_blocked_db != NULL)
		return;
	SpinLockAcquire(&db->mutex);
	db->executor_start_blockers++;
	SpinLockRelease(&db->mutex);
	start_blocked_db = db;
}

/* At the end of a transaction: undoes executor_slot_prevent_starts(). It cannot fail. */
void
executor_slot_allow_starts(void)
{
	if (start_blocked_db == NULL)
		return;
	SpinLockAcquire(&start_blocked_db->mutex);
	Assert(start_blocked_db->executor_start_blockers > 0);
	start_blocked_db->executor_start_blockers--;
	SpinLockRelease(&start_blocked_db->mutex);
	shmem_request_task(start_blocked_db, TASK_READ_HANDLERS, DT_NOBEGIN);
	start_blocked_db = NULL;
}

/* Returns the id of the process in a slot, or 0 if no executor of this database has the slot. */
int
executor_slot_pid(int slot)
{
	int pid;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	pid = jobq_executors[slot].db_oid == MyDatabaseId ? jobq_executors[slot].pid : 0;
	LWLockRelease(&jobq_shared->executor_lock);
	return pid;
}
