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
#include "transaction/noted_queue.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"

/* Returns whether another session waits, directly or not, for a lock that this transaction has. */
static bool
is_waited_for(void)
{
	static SpiStatement statement = {
		.sql = "WITH RECURSIVE waits (pid) AS ("
			   " SELECT pg_backend_pid()"
			   " UNION"
			   " SELECT a.pid FROM waits w JOIN pg_stat_activity a ON w.pid = ANY "
			   "(pg_blocking_pids(a.pid))"
			   " WHERE a.datname = current_database())"
			   " SELECT count(*) > 1 FROM waits",
		.result = SPI_OK_SELECT};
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
 * The server's deadlock detector does not see this wait, for nothing wakes the waiting transaction.
 * So it looks itself whether the others wait for it, as often as the detector would.
 */
void
wait_for_commits(pg_atomic_uint32 *commits)
{
	TimestampTz start = GetCurrentTimestamp();
	TimestampTz looked = start;
	int limit = jobq_commit_timeout;

	if (LockTimeout > 0 && (limit == 0 || LockTimeout < limit))
		limit = LockTimeout;
	while (pg_atomic_read_u32(commits) > 0)
	{
		TimestampTz now = GetCurrentTimestamp();

		CHECK_FOR_INTERRUPTS();
		if (limit > 0 && TimestampDifferenceExceeds(start, now, limit))
			ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
							errmsg("canceling statement due to lock timeout"),
							errdetail("Transactions that use the queue are still committing.")));
		if (TimestampDifferenceExceeds(looked, now, DeadlockTimeout))
		{
			if (is_waited_for())
				ereport(ERROR,
						(errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
						 errdetail("This transaction is waiting for other transactions to "
								   "commit while holding a lock that another session needs."),
						 errhint("Retry the transaction.")));
			looked = GetCurrentTimestamp();
		}
		pg_usleep(1000); /* A commit takes about as long. */
	}
}

bool
queue_drop_is_here(int32 queue_id)
{
	for (int i = 0; i < xact_queues.n; i++)
		if (QUEUE(i)->dropped && (queue_id == 0 || QUEUE(i)->queue_id == queue_id))
			return true;
	return false;
}

/*
 * Counts this transaction among those that commit jobs into the queue. Returns false if the queue
 * is being dropped or has been dropped.
 */
static bool
hold_off_drop(NotedQueue *p)
{
	QueueSlot *slot = p->slot;

	Assert(!p->committing);

	if (slot == NULL)
		return false;
	/*
	 * A full barrier: the slot is read after it, as queue_drop_begin() reads committing after its
	 * own.
	 */
	pg_atomic_fetch_add_u32(&slot->committing, 1);
	p->committing = true;
	if (pg_atomic_read_u32(&slot->dropping) == DROP_RUNS)
		return false;

	/*
	 * A committed drop resets the slot's queue, then clears dropping, and only then invalidates our
	 * cache. Reading dropping first ensures that we see either the flag or the reset queue.
	 */
	pg_read_barrier();
	return slot->queue_id == p->queue_id && slot->db_oid == MyDatabaseId;
}

/* Undoes hold_off_drop() for the notes from this position on. */
static void
leave_counts(int first)
{
	for (int i = first; i < xact_queues.n; i++)
	{
		if (QUEUE(i)->committing)
			pg_atomic_fetch_sub_u32(&QUEUE(i)->slot->committing, 1);
		QUEUE(i)->committing = false;
	}
}

void
queue_drop_stop_claims(QueueInfo *queue)
{
	NotedQueue *p = xact_note_queue(queue);
	uint32 none = 0;

	if (p->slot && pg_atomic_compare_exchange_u32(&p->slot->dropping, &none, DROP_WAITS))
		p->dropping = true;
}

void
queue_drop_begin(QueueInfo *queue)
{
	NotedQueue *p = xact_note_queue(queue);

	queue_drop_lock(queue->id, ExclusiveLock);
	if (p->slot == NULL)
		return;
	p->dropping = true;
	pg_atomic_write_u32(&p->slot->dropping, DROP_RUNS);
	pg_memory_barrier();
	wait_for_commits(&p->slot->committing);
}

/*
 * Locks all queues that this transaction has enqueued to, in the order of their ids. Waits for
 * transactions that drop one of them, and holds off later drops.
 */
static void
lock_enqueued(void)
{
	List *ids = NIL;
	ListCell *lc;

	for (int i = 0; i < xact_queues.n; i++)
		if (QUEUE(i)->enqueued)
			ids = lappend_oid(ids, (Oid) QUEUE(i)->queue_id);
	list_sort(ids, list_oid_cmp);
	list_deduplicate_oid(ids);
	foreach (lc, ids)
		queue_drop_lock((int32) lfirst_oid(lc), ShareLock);
	list_free(ids);
}

/*
 * Usually one atomic increment per queue holds a drop off until this transaction has ended. If a
 * drop is under way, the transaction waits for the locks of its queues instead. It gives up its
 * counts first, because the drop waits for them.
 */
void
queue_drop_hold_off(bool prepare)
{
	bool held = !prepare; /* A prepared transaction keeps its locks, but not its counts. */

	for (int i = 0; i < xact_queues.n && held; i++)
		held = !QUEUE(i)->enqueued || hold_off_drop(QUEUE(i));
	if (!held)
	{
		leave_counts(0);
		lock_enqueued();
	}
	for (int i = 0; i < xact_queues.n; i++)
	{
		if (!QUEUE(i)->enqueued)
			continue;
		AcceptInvalidationMessages();
		if (queue_by_id(QUEUE(i)->queue_id) == NULL && !queue_drop_is_here(QUEUE(i)->queue_id))
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
							errmsg("cannot commit enqueued jobs because their queue was "
								   "concurrently dropped")));
	}
}

void
queue_drop_end(DbSlot *db, int first)
{
	leave_counts(first);
	for (int i = first; i < xact_queues.n; i++)
	{
		NotedQueue *p = QUEUE(i);

		if (p->dropping && p->slot->queue_id == p->queue_id && p->slot->db_oid == MyDatabaseId)
		{
			/* A full barrier, so a new waiter either sees the cleared flag or is woken. */
			(void) pg_atomic_exchange_u32(&p->slot->dropping, 0);
			wake_limited(db, p->slot, MaxBackends); /* The queue is still there. */
		}
		p->dropping = false;
	}
}
