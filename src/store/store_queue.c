/*-------------------------------------------------------------------------
 *
 * store_queue.c
 *		Finds the rows that belong to one queue, without reading other queues' jobs.
 *
 * Most tables have an index that starts with the queue ID. jobq_internal.job has none, because
 * every enqueue would pay for it, so a queue's jobs are found through their tickets. All leases
 * are read: their number depends on the workers, not on the backlog or the history.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"

#include "store/store_entry_scan.h"
#include "store/store_group.h"
#include "store/store_queue.h"
#include "store/store_ticket.h"

/* Return the number of the table's index that starts with queue_id. */
static int
get_queue_id_index(JobqTable table_id)
{
	switch (table_id)
	{
		case TABLE_READY:
			return INDEX_READY_SCAN;
		case TABLE_DELAYED:
			return INDEX_DELAYED_DUE;
		case TABLE_JOB_GROUP:
			return INDEX_JOB_GROUP_KEY;
		case TABLE_BLOCKED_GROUP:
			return INDEX_BLOCKED_GROUP_SINCE;
		case TABLE_DEAD_LETTER:
			return INDEX_DEAD_LETTER_QUEUE_ID;
		default:
			if (table_id < TABLE_HISTORY)
				elog(ERROR, "table %d cannot be scanned by queue", (int) table_id);
			return INDEX_HISTORY_QUEUE;
	}
}

/* Begin a scan of a queue's rows. Finish with store_queue_scan_end(). */
void
store_queue_scan_begin(QueueScan *scan, StoreTable *t, Snapshot snapshot, int32 queue_id)
{
	ScanKeyData key;

	store_ensure_read_slot(t);
	*scan = (QueueScan) {.slot = t->read_slot, .queue_id = queue_id};
	if (t->table_id == TABLE_LEASE || t->table_id == TABLE_LOST_JOB)
	{
		scan->full_scan = store_full_scan_begin(t, snapshot);
		scan->queue_column =
			t->table_id == TABLE_LEASE ? Anum_lease_queue_id : Anum_lost_job_queue_id;
		return;
	}
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	store_scan_begin(&scan->index_scan, t, get_queue_id_index(t->table_id), snapshot, &key, 1);
}

/* Fetch the next visible row into scan->slot, or return false. Checks for interrupts. */
bool
store_queue_scan_next(QueueScan *scan)
{
	CHECK_FOR_INTERRUPTS();
	if (scan->full_scan == NULL)
		return store_scan_next(&scan->index_scan);
	while (store_full_scan_next(scan->full_scan, scan->slot))
		if (DatumGetInt32(slot_value(scan->slot, scan->queue_column)) == scan->queue_id)
			return true;
	return false;
}

void
store_queue_scan_end(QueueScan *scan)
{
	if (scan->full_scan)
		store_full_scan_end(scan->full_scan);
	else
		store_scan_end(&scan->index_scan);
}

/* Return an empty list of job IDs in the current memory context. */
ArrayBuildState *
store_id_list_create(void)
{
	return initArrayResult(INT8OID, CurrentMemoryContext, false);
}

void
store_id_list_append(ArrayBuildState *ids, Datum id)
{
	(void) accumArrayResult(ids, id, false, INT8OID, ids->mcontext);
}

/* Append a lease's job IDs. Unlike store_lease_read(), this tolerates a corrupt lease. */
static void
add_leased_jobs(TupleTableSlot *lease, ArrayBuildState *ids)
{
	ArrayIterator jobs =
		array_create_iterator(DatumGetArrayTypeP(slot_value(lease, Anum_lease_job_ids)), 0, NULL);
	Datum id;
	bool isnull;

	while (array_iterate(jobs, &id, &isnull))
		if (!isnull)
			store_id_list_append(ids, id);
	array_free_iterator(jobs);
}

static void
add_backlog_jobs(StoreTable *backlog, Snapshot snapshot, TupleTableSlot *group,
				 ArrayBuildState *ids)
{
	StoreScan scan;

	store_backlog_scan(&scan, backlog, snapshot,
					   DatumGetInt64(slot_value(group, Anum_job_group_id)), PG_INT64_MIN);
	while (store_scan_next(&scan))
		store_id_list_append(ids, slot_value(scan.slot, Anum_group_backlog_job_id));
	store_scan_end(&scan);
}

/*
 * Append the IDs of a queue's unfinished jobs to a list.
 *
 * The result may include duplicates and finished jobs, because a lease row still lists jobs that
 * have left it. It omits jobs that won't join their group until this transaction commits.
 */
void
store_queue_collect_job_ids(Snapshot snapshot, int32 queue_id, ArrayBuildState *ids)
{
	static const JobqTable tables[] = {TABLE_READY, TABLE_DELAYED, TABLE_LEASE, TABLE_JOB_GROUP};
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);

	for (int i = 0; i < lengthof(tables); i++)
	{
		StoreTable *t = store_open_read(tables[i]);
		QueueScan scan;

		store_queue_scan_begin(&scan, t, snapshot, queue_id);
		while (store_queue_scan_next(&scan))
		{
			if (t->table_id == TABLE_LEASE)
				add_leased_jobs(scan.slot, ids);
			else if (t->table_id == TABLE_JOB_GROUP)
				add_backlog_jobs(backlog, snapshot, scan.slot, ids);
			else
			{
				Ticket ticket;

				store_ticket_read(t->table_id, scan.slot, &ticket);
				if (ticket.group_id <= 0)
					store_id_list_append(ids, Int64GetDatum(ticket.job_id));
			}
		}
		store_queue_scan_end(&scan);
		store_close(t);
	}
	store_close(backlog);
}
