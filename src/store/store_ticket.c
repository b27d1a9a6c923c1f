/*-------------------------------------------------------------------------
 *
 * store_ticket.c
 *		Tickets: the rows of jobq_internal.ready and jobq_internal.delayed.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "base/lanes.h"
#include "store/store.h"
#include "store/store_ticket.h"

/*
 * Fill an empty insert slot with a ready ticket. The slot points into *ticket, which must remain
 * valid until the insert.
 */
void
store_ready_fill(TupleTableSlot *slot, const Ticket *ticket)
{
	slot_set(slot, Anum_ready_seq, Int64GetDatum(ticket->seq));
	slot_set(slot, Anum_ready_job_id, Int64GetDatum(ticket->job_id));
	slot_set(slot, Anum_ready_queue_id, Int32GetDatum(ticket->queue_id));
	slot_set(slot, Anum_ready_attempt, Int32GetDatum(ticket->attempt));
	slot_set(slot, Anum_ready_lane, Int16GetDatum(ticket->lane));
	slot_set(slot, Anum_ready_priority, Int16GetDatum(ticket->priority));
	if (ticket->group_id > 0)
	{
		slot_set(slot, Anum_ready_group_id, Int64GetDatum(ticket->group_id));
		slot_set(slot, Anum_ready_from_group_seq, Int64GetDatum(ticket->from_group_seq));
		if (ticket->leases != 0)
			slot_set(slot, Anum_ready_leases, Int64GetDatum(ticket->leases));
	}
	else
		slot_set(slot, Anum_ready_job_tid, PointerGetDatum(&ticket->job_tid));
	if (ticket->bytes != 0)
		slot_set(slot, Anum_ready_bytes, Int16GetDatum(ticket->bytes));
	if (ticket->since != 0)
		slot_set(slot, Anum_ready_since, TimestampTzGetDatum(ticket->since));
}

/* Like store_ready_fill(), but for a delayed ticket. */
void
store_delayed_fill(TupleTableSlot *slot, const Ticket *ticket)
{
	slot_set(slot, Anum_delayed_visible_at, TimestampTzGetDatum(ticket->visible_at));
	slot_set(slot, Anum_delayed_job_id, Int64GetDatum(ticket->job_id));
	slot_set(slot, Anum_delayed_queue_id, Int32GetDatum(ticket->queue_id));
	slot_set(slot, Anum_delayed_attempt, Int32GetDatum(ticket->attempt));
	slot_set(slot, Anum_delayed_priority, Int16GetDatum(ticket->priority));
	if (ticket->group_id > 0)
	{
		slot_set(slot, Anum_delayed_group_id, Int64GetDatum(ticket->group_id));
		slot_set(slot, Anum_delayed_from_group_seq, Int64GetDatum(ticket->from_group_seq));
		if (ticket->leases != 0)
			slot_set(slot, Anum_delayed_leases, Int64GetDatum(ticket->leases));
		if (TransactionIdIsValid(ticket->recheck_xid))
		{
			slot_set(slot, Anum_delayed_recheck_xid, TransactionIdGetDatum(ticket->recheck_xid));
			slot_set(slot, Anum_delayed_recheck_ms, Int32GetDatum(ticket->recheck_ms));
		}
		return;
	}
	/* A group_id of 0 means that the job joins its group when it is due. */
	if (ticket->joins_group)
		slot_set(slot, Anum_delayed_group_id, Int64GetDatum(0));
	if (ticket->suspended)
		slot_set(slot, Anum_delayed_suspended, BoolGetDatum(true));
	slot_set(slot, Anum_delayed_job_tid, PointerGetDatum(&ticket->job_tid));
}

/* Fill in *ticket from a tuple returned by a scan of the ready or delayed table. */
void
store_ticket_read(JobqTable table_id, TupleTableSlot *slot, Ticket *ticket)
{
	bool isnull;
	bool ready = table_id == TABLE_READY;
	ItemPointer job_tid;

	Assert(table_id == TABLE_READY || table_id == TABLE_DELAYED);

	slot_getallattrs(slot);
	ticket->tid = slot->tts_tid;
	ticket->seq = ready ? DatumGetInt64(slot_value(slot, Anum_ready_seq)) : 0;
	ticket->visible_at =
		ready ? DT_NOBEGIN : DatumGetTimestampTz(slot_value(slot, Anum_delayed_visible_at));
	ticket->job_id =
		DatumGetInt64(slot_value(slot, ready ? Anum_ready_job_id : Anum_delayed_job_id));
	ticket->queue_id =
		DatumGetInt32(slot_value(slot, ready ? Anum_ready_queue_id : Anum_delayed_queue_id));
	ticket->attempt =
		DatumGetInt32(slot_value(slot, ready ? Anum_ready_attempt : Anum_delayed_attempt));
	ticket->lane = ready ? DatumGetInt16(slot_value(slot, Anum_ready_lane)) : LANE_RETURNED;
	ticket->priority =
		DatumGetInt16(slot_value(slot, ready ? Anum_ready_priority : Anum_delayed_priority));
	job_tid = (ItemPointer) DatumGetPointer(
		slot_datum(slot, ready ? Anum_ready_job_tid : Anum_delayed_job_tid, &isnull));
	if (isnull)
		ItemPointerSetInvalid(&ticket->job_tid);
	else
		ticket->job_tid = *job_tid;
	ticket->group_id = DatumGetInt64(
		slot_datum(slot, ready ? Anum_ready_group_id : Anum_delayed_group_id, &isnull));
	ticket->joins_group = !isnull && ticket->group_id == 0;
	if (isnull)
		ticket->group_id = 0;
	ticket->from_group_seq = DatumGetInt64(
		slot_datum(slot, ready ? Anum_ready_from_group_seq : Anum_delayed_from_group_seq, &isnull));
	if (isnull)
		ticket->from_group_seq = PG_INT64_MIN;
	ticket->since = 0;
	if (ready && !slot->tts_isnull[Anum_ready_since - 1])
		ticket->since = DatumGetTimestampTz(slot->tts_values[Anum_ready_since - 1]);
	ticket->suspended = !ready && !slot->tts_isnull[Anum_delayed_suspended - 1] &&
						DatumGetBool(slot->tts_values[Anum_delayed_suspended - 1]);
	ticket->bytes = ready && !slot->tts_isnull[Anum_ready_bytes - 1]
						? DatumGetInt16(slot->tts_values[Anum_ready_bytes - 1])
						: 0;
	ticket->leases = 0;
	if (ticket->group_id > 0)
	{
		Datum leases = slot_datum(slot, ready ? Anum_ready_leases : Anum_delayed_leases, &isnull);

		ticket->leases = isnull ? 0 : DatumGetInt64(leases);
	}
	ticket->recheck_xid = InvalidTransactionId;
	ticket->recheck_ms = 0;
	if (!ready && !slot->tts_isnull[Anum_delayed_recheck_xid - 1])
		ticket->recheck_xid = DatumGetTransactionId(slot_value(slot, Anum_delayed_recheck_xid));
	if (!ready && !slot->tts_isnull[Anum_delayed_recheck_ms - 1])
		ticket->recheck_ms = DatumGetInt32(slot_value(slot, Anum_delayed_recheck_ms));
	ticket->crashes = 0;
	ticket->group_seq = ticket->group_lease_usecs = 0;
	ticket->group_lease_start = DT_NOBEGIN;

	ticket->inserted_by_my_xact =
		TransactionIdIsValid(GetTopTransactionIdIfAny()) && slot_inserted_by_my_xact(slot);
}

/*
 * Begin a scan of one lane and priority, for sequence numbers between lo and hi, inclusive. Pass
 * PG_INT64_MIN or PG_INT64_MAX for no bound.
 */
void
store_ready_scan(StoreScan *scan, StoreTable *ready, Snapshot snapshot, int32 queue_id, int lane,
				 int priority, int64 lo, int64 hi)
{
	ScanKeyData keys[5];
	int n = 3;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
	ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
	if (lo != PG_INT64_MIN)
		ScanKeyInit(&keys[n++], 4, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(lo));
	if (hi != PG_INT64_MAX)
		ScanKeyInit(&keys[n++], 4, BTLessEqualStrategyNumber, F_INT8LE, Int64GetDatum(hi));
	store_scan_begin(scan, ready, INDEX_READY_SCAN, snapshot, keys, n);
}

/*
 * Find the lane's lowest priority number greater than after_priority that has a visible ticket.
 * Returns false if there is none. Pass PG_INT16_MIN - 1 to start from the beginning.
 */
bool
store_ready_next_priority(StoreTable *ready, Snapshot snapshot, int32 queue_id, int lane,
						  int after_priority, int16 *priority)
{
	ScanKeyData keys[3];
	StoreScan scan;
	int n = 2;
	bool found;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
	if (after_priority >= PG_INT16_MIN)
		ScanKeyInit(&keys[n++], 3, BTGreaterStrategyNumber, F_INT2GT,
					Int16GetDatum((int16) after_priority));
	store_scan_begin(&scan, ready, INDEX_READY_SCAN, snapshot, keys, n);
	found = store_scan_next(&scan);
	if (found)
		*priority = DatumGetInt16(slot_value(scan.slot, Anum_ready_priority));
	store_scan_end(&scan);
	return found;
}

/*
 * Begin a scan of a queue's delayed tickets that are due between lo and hi, inclusive. Pass
 * DT_NOBEGIN or DT_NOEND for no bound.
 */
void
store_delayed_scan(StoreScan *scan, StoreTable *delayed, Snapshot snapshot, int32 queue_id,
				   TimestampTz lo, TimestampTz hi)
{
	ScanKeyData keys[3];
	int n = 1;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	if (!TIMESTAMP_IS_NOBEGIN(lo))
		ScanKeyInit(&keys[n++], 2, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
					TimestampTzGetDatum(lo));
	if (!TIMESTAMP_IS_NOEND(hi))
		ScanKeyInit(&keys[n++], 2, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
					TimestampTzGetDatum(hi));
	store_scan_begin(scan, delayed, INDEX_DELAYED_DUE, snapshot, keys, n);
}

static bool
fetch_first_ticket(JobqTable table_id, StoreTable *t, int index, Snapshot snapshot, ScanKey keys,
				   int nkeys, Ticket *ticket)
{
	StoreScan scan;
	bool found;

	Assert(t->table_id == table_id);

	store_scan_begin(&scan, t, index, snapshot, keys, nkeys);
	found = store_scan_next(&scan);
	if (found)
		store_ticket_read(table_id, scan.slot, ticket);
	store_scan_end(&scan);
	return found;
}

/* Find a group's ticket in the ready or delayed table. Returns false if none is visible. */
bool
store_ticket_find_by_group(JobqTable table_id, StoreTable *t, Snapshot snapshot, int64 group_id,
						   Ticket *ticket)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(group_id));
	return fetch_first_ticket(table_id, t,
							  table_id == TABLE_READY ? INDEX_READY_JOB : INDEX_DELAYED_JOB,
							  snapshot, &key, 1, ticket);
}

/*
 * Find a job's ticket in the ready or delayed table, given the job's queue and priority. Returns
 * false if none is visible.
 */
bool
store_ticket_find(JobqTable table_id, StoreTable *t, Snapshot snapshot, int64 job_id,
				  int32 queue_id, int16 priority, Ticket *ticket)
{
	ScanKeyData keys[4];

	/* New jobs are left out of the job_id index, but we can find them by seq, which is their ID. */
	if (table_id == TABLE_READY)
	{
		ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
		ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(LANE_FRESH));
		ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
		ScanKeyInit(&keys[3], 4, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
		if (fetch_first_ticket(table_id, t, INDEX_READY_SCAN, snapshot, keys, 4, ticket))
			return true;
	}
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	return fetch_first_ticket(table_id, t,
							  table_id == TABLE_READY ? INDEX_READY_JOB : INDEX_DELAYED_JOB,
							  snapshot, keys, 1, ticket);
}
