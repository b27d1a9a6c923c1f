/*-------------------------------------------------------------------------
 *
 * queue_drop.c
 *		Serializes dropping a queue with commits that add jobs to it.
 *
 * A job enqueued while its queue is being dropped would be orphaned, so one of the two transactions
 * waits for the other.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/timestamp.h"

#include "base/guc.h"
#include "cache/spi.h"
#include "transaction/queue_changes.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"

/* Is any other session waiting, directly or indirectly, for a lock that we hold? */
static bool
is_blocking_others(void)
{
	static SpiStatement statement = {
		.sql = "WITH RECURSIVE waits (pid) AS ("
			   " SELECT pg_backend_pid()"
			   " UNION"
			   " SELECT a.pid FROM waits w JOIN pg_stat_activity a ON w.pid = ANY "
			   "(pg_blocking_pids(a.pid))"
			   " WHERE a.datname = current_database())"
			   " SELECT count(*) > 1 FROM waits",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;
	bool result;

	spi_begin(&scope);
	(void) spi_run(&statement, NULL, NULL);
	result = DatumGetBool(spi_value(0, 1, &isnull));
	spi_end(&scope);
	return result;
}

/*
 * We poll a counter here, so PostgreSQL's deadlock detector can't see that we are waiting. To
 * compensate, check every deadlock_timeout whether another session is blocked on us.
 */
void
wait_for_enqueue_commits(pg_atomic_uint32 *ncommitting)
{
	TimestampTz start = GetCurrentTimestamp();
	TimestampTz last_check_time = start;
	int timeout_ms = jobq_commit_timeout;

	if (LockTimeout > 0 && (timeout_ms == 0 || LockTimeout < timeout_ms))
		timeout_ms = LockTimeout;
	while (pg_atomic_read_u32(ncommitting) > 0)
	{
		TimestampTz now = GetCurrentTimestamp();

		CHECK_FOR_INTERRUPTS();
		if (timeout_ms > 0 && TimestampDifferenceExceeds(start, now, timeout_ms))
			ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
							errmsg("canceling statement due to lock timeout"),
							errdetail("Transactions that use the queue are still committing.")));
		if (TimestampDifferenceExceeds(last_check_time, now, DeadlockTimeout))
		{
			if (is_blocking_others())
				ereport(ERROR,
						(errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
						 errdetail("This transaction is waiting for other transactions to "
								   "commit while holding a lock that another session needs."),
						 errhint("Retry the transaction.")));
			last_check_time = GetCurrentTimestamp();
		}
		pg_usleep(1000); /* roughly the duration of a commit */
	}
}

bool
queue_dropped_in_xact(int32 queue_id)
{
	for (int i = 0; i < xact_queue_changes.nitems; i++)
		if (QUEUE_CHANGES(i)->dropped && (queue_id == 0 || QUEUE_CHANGES(i)->queue_id == queue_id))
			return true;
	return false;
}

/*
 * Hold off drops by registering as a transaction that is committing jobs to the queue. Returns
 * false if the queue has no slot, is being dropped or is already gone.
 */
static bool
try_prevent_drop(QueueChanges *changes)
{
	QueueSlot *slot = changes->slot;

	Assert(!changes->committing);

	if (slot == NULL)
		return false;
	/*
	 * The increment is a full memory barrier, pairing with the one in queue_drop_begin(). Either we
	 * see the drop's flag, or the drop sees our increment.
	 */
	pg_atomic_fetch_add_u32(&slot->num_enqueue_commits, 1);
	changes->committing = true;
	if (pg_atomic_read_u32(&slot->drop_in_progress) == QUEUE_DROP_IN_PROGRESS)
		return false;

	/*
	 * A committed drop resets the slot's queue ID, then clears drop_in_progress, and only then
	 * invalidates our cache. Reading the flag first ensures that we see either the flag or the
	 * reset ID.
	 */
	pg_read_barrier();
	return slot->queue_id == changes->queue_id && slot->db_oid == MyDatabaseId;
}

/* Undo try_prevent_drop() for the xact_queue_changes entries starting at index first. */
static void
release_drop_interlocks(int first)
{
	for (int i = first; i < xact_queue_changes.nitems; i++)
	{
		if (QUEUE_CHANGES(i)->committing)
			pg_atomic_fetch_sub_u32(&QUEUE_CHANGES(i)->slot->num_enqueue_commits, 1);
		QUEUE_CHANGES(i)->committing = false;
	}
}

void
queue_drop_stop_claims(QueueInfo *queue)
{
	QueueChanges *changes = xact_get_queue_changes(queue);
	uint32 expected = 0;

	if (changes->slot && pg_atomic_compare_exchange_u32(&changes->slot->drop_in_progress, &expected,
														QUEUE_DROP_WAITING))
		changes->dropping = true;
}

void
queue_drop_begin(QueueInfo *queue)
{
	QueueChanges *changes = xact_get_queue_changes(queue);

	queue_drop_lock(queue->id, ExclusiveLock);
	if (changes->slot == NULL)
		return;
	changes->dropping = true;
	pg_atomic_write_u32(&changes->slot->drop_in_progress, QUEUE_DROP_IN_PROGRESS);
	pg_memory_barrier();
	wait_for_enqueue_commits(&changes->slot->num_enqueue_commits);
}

/*
 * Lock every queue that this transaction enqueued to, in ID order. This waits out any drops in
 * progress and blocks new ones.
 */
static void
lock_enqueued_queues(void)
{
	List *ids = NIL;
	ListCell *lc;

	for (int i = 0; i < xact_queue_changes.nitems; i++)
		if (QUEUE_CHANGES(i)->enqueued)
			ids = lappend_oid(ids, (Oid) QUEUE_CHANGES(i)->queue_id);
	list_sort(ids, list_oid_cmp);
	list_deduplicate_oid(ids);
	foreach (lc, ids)
		queue_drop_lock((int32) lfirst_oid(lc), ShareLock);
	list_free(ids);
}

/*
 * In the fast path, one atomic increment per queue holds off drops until this transaction ends. If
 * a drop is already in progress, we fall back to heavyweight locks. We must undo our increments
 * first, or we would deadlock with the drop, which is waiting for those counters to reach zero.
 */
void
queue_drop_precommit(bool prepare)
{
	/* PREPARE can't use the fast path, because a prepared transaction keeps only its locks. */
	bool drop_prevented = !prepare;

	for (int i = 0; i < xact_queue_changes.nitems && drop_prevented; i++)
		drop_prevented = !QUEUE_CHANGES(i)->enqueued || try_prevent_drop(QUEUE_CHANGES(i));
	if (!drop_prevented)
	{
		release_drop_interlocks(0);
		lock_enqueued_queues();
	}
	for (int i = 0; i < xact_queue_changes.nitems; i++)
	{
		if (!QUEUE_CHANGES(i)->enqueued)
			continue;
		AcceptInvalidationMessages();
		if (queue_by_id(QUEUE_CHANGES(i)->queue_id) == NULL &&
			!queue_dropped_in_xact(QUEUE_CHANGES(i)->queue_id))
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
							errmsg("cannot commit enqueued jobs because their queue was "
								   "concurrently dropped")));
	}
}

void
queue_drop_cleanup(DbSlot *db, int first)
{
	release_drop_interlocks(first);
	for (int i = first; i < xact_queue_changes.nitems; i++)
	{
		QueueChanges *changes = QUEUE_CHANGES(i);

		if (changes->dropping && changes->slot->queue_id == changes->queue_id &&
			changes->slot->db_oid == MyDatabaseId)
		{
			/* A full barrier, so a new waiter either sees the cleared flag or is woken. */
			(void) pg_atomic_exchange_u32(&changes->slot->drop_in_progress, 0);
			/* The queue wasn't dropped after all, so claims can resume. */
			wake_limit_waiters(db, changes->slot, MaxBackends);
		}
		changes->dropping = false;
	}
}
