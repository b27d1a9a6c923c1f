/*-------------------------------------------------------------------------
 *
 * executor_slots.c
 *		Shared memory slots for executors, the processes that run in-database handlers.
 *
 * The launcher reserves a slot and asks the postmaster to start a process, which attaches to the
 * slot and detaches on exit.
 *
 * The slot is the only record of which queue and handler an executor is serving. We enforce limits
 * by counting slots, so a process that has exited can never count against a limit.
 *
 * The slots are shared by all queues in all databases (see executor_share.c), and are protected by
 * JobqShared.executor_lock.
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

/* Our own slot, or NULL if this process is not an executor. */
static ExecutorSlot *my_slot = NULL;

/* The database in which this transaction is blocking executor startup, or NULL. */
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
	e->preempted = false;
	e->commands = COMMANDS_NONE;
	e->progress_job_id = 0;
	pg_atomic_write_u32(&e->idle, 0);
}

/* Reserve a free slot for a database. Only the launcher calls this. */
void
executor_slot_reserve(int slot, Oid db_oid)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].db_oid = db_oid;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Free a slot, provided that the process with this PID is attached to it. Pass 0 to free a slot
 * that was reserved but never attached. Returns true if the slot was freed.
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

/* Record an executor failure, and delay the database's next executor with exponential backoff. */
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
 * Arrange for this executor to exit once it has released its jobs, and keep the database from
 * starting another for delay_usecs. Returns false if the database was already backing off within
 * the last minute.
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
 * Attach this process to a slot reserved for its database. key is the liveness key that identifies
 * our leases. Returns false if we started too late and the slot has been freed or reassigned.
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
 * Expose a running handler's uncommitted progress value to other sessions. This is a no-op outside
 * an executor. If the value is too large for the slot, other sessions see the last committed value
 * until the handler commits.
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
 * Return a copy of the progress that a running handler has reported for this job and token, or NULL
 * if there is none.
 */
struct varlena *
executor_slot_get_progress(int64 job_id, int64 token)
{
	struct varlena *value = palloc(EXECUTOR_PROGRESS_BYTES);
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS && !found; i++)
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

/* Return our own slot, or NULL if this process runs neither handlers nor commands. */
const ExecutorSlot *
executor_slot_mine(void)
{
	return my_slot;
}

/* Count the executors assigned to a queue. */
int
executor_slot_count_for_queue(Oid db_oid, int32 queue_id)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS; i++)
		n += jobq_executors[i].db_oid == db_oid && jobq_executors[i].queue_id == queue_id;
	LWLockRelease(&jobq_shared->executor_lock);
	return n;
}

/* Wake all of a database's executors, other than this process. */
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

/* Count the other executors that hold a handler of our queue. Requires executor_lock. */
static int
count_handler_users(uint32 handler)
{
	int n = 0;

	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	for (int i = 0; i < jobq_max_executors; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		n += e != my_slot && e->db_oid == MyDatabaseId && e->queue_id == my_slot->queue_id &&
			 e->handler_id == handler;
	}
	return n;
}

/* Do other executors use up the concurrency limit of one of our queue's handlers? */
bool
executor_slot_handler_is_saturated(uint32 handler, int concurrency)
{
	bool saturated;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	saturated = count_handler_users(handler) >= concurrency;
	LWLockRelease(&jobq_shared->executor_lock);
	return saturated;
}

/*
 * Count this executor toward a handler's concurrency limit, until it acquires another handler or
 * releases its queue. Returns false if the handler is already at its limit.
 */
bool
executor_slot_acquire_handler(uint32 handler, int concurrency)
{
	if (my_slot->handler_id == handler)
		return true;
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	if (count_handler_users(handler) < concurrency)
		my_slot->handler_id = handler;
	LWLockRelease(&jobq_shared->executor_lock);
	return my_slot->handler_id == handler;
}

/*
 * Advertise the job that this executor is about to run, making it the target of
 * executor_slot_cancel_job(). To avoid missing a concurrent cancel(), call this before checking
 * whether the job is already cancelled.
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
 * Ask the executor running this job, if any, to interrupt it. Called after cancel() commits. Cannot
 * fail.
 */
void
executor_slot_cancel_job(Oid db_oid, int64 job_id)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS; i++)
		if (jobq_executors[i].db_oid == db_oid && jobq_executors[i].job_id == job_id)
			jobq_executors[i].cancel_requested = true;
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Like executor_slot_cancel_job(), but for all of a queue's jobs except the one we are running. */
void
executor_slot_cancel_queue(Oid db_oid, int32 queue_id)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e != my_slot && e->db_oid == db_oid && e->queue_id == queue_id)
			e->cancel_requested = true;
	}
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Is the executor with this liveness key still running? */
bool
executor_slot_key_is_live(int64 key)
{
	bool found = false;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS && !found; i++)
		found = OidIsValid(jobq_executors[i].db_oid) && jobq_executors[i].liveness_key == key;
	LWLockRelease(&jobq_shared->executor_lock);
	return found;
}

/*
 * Flag that a job became ready while no executor was free. Returns true if the flag was not already
 * set.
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

/* Clear the flag set by executor_slot_flag_demand(), returning its previous value. */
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

/*
 * Wake up to n idle executors, and return how many more are still needed. The caller must hold
 * executor_lock.
 */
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

/*
 * If no executor is responsible for the shared timer, wake idle executors to take it over. Cannot
 * fail.
 */
void
executor_slot_wake_successors(DbSlot *db)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	(void) wake_idle_executors(db->db_oid, wait_timer_num_successors(&db->executor_timer));
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Wake idle executors to handle n new tickets in a queue. If too few are idle, ask the launcher to
 * start more. Cannot fail.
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
 * Ask a database's executors to exit after their current job, interrupting the job if it is still
 * running at interrupt_at. InvalidOid means all databases. Returns the number of executors
 * affected.
 */
int
executor_slot_request_exit_all(Oid db_oid, TimestampTz interrupt_at)
{
	int n = 0;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = 0; i < NUM_EXECUTOR_SLOTS; i++)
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

/* Keep the launcher from starting executors in this database until our transaction ends. */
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

/* Undo executor_slot_prevent_starts() at transaction end. Cannot fail. */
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

/* Return the PID in a slot, or 0 if no executor for the current database is attached to it. */
int
executor_slot_pid(int slot)
{
	int pid;

	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	pid = jobq_executors[slot].db_oid == MyDatabaseId ? jobq_executors[slot].pid : 0;
	LWLockRelease(&jobq_shared->executor_lock);
	return pid;
}
