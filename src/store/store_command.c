/*-------------------------------------------------------------------------
 *
 * store_command.c
 *		The SQL command of each job that has one: the rows of jobq_internal.job_command.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/builtins.h"

#include "store/store_command.h"
#include "store/store_entry_scan.h"

/* Read a job's command into the current memory context. Returns false if it has none. */
bool
store_command_find(int64 job_id, JobCommand *command)
{
	StoreTable *table = store_open_read(TABLE_JOB_COMMAND);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	bool found;

	store_scan_by_id(&scan, table, INDEX_JOB_COMMAND_PKEY, snapshot, job_id);
	found = store_scan_next(&scan);
	if (found)
		*command = (JobCommand) {
			.sql = TextDatumGetCString(slot_value(scan.slot, Anum_job_command_command)),
			.role = PG_DETOAST_DATUM_COPY(slot_value(scan.slot, Anum_job_command_role)),
			.defined_by = TextDatumGetCString(slot_value(scan.slot, Anum_job_command_defined_by)),
			.search_path = TextDatumGetCString(slot_value(scan.slot, Anum_job_command_search_path)),
			.nwarnings = DatumGetInt32(slot_value(scan.slot, Anum_job_command_warnings))};
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(table);
	return found;
}

/* Delete a job's command, if it has one. Unless wait is true, skip a row that is locked. */
void
store_command_delete(StoreTable *table, Snapshot snapshot, int64 job_id, bool wait)
{
	StoreScan scan;

	store_scan_by_id(&scan, table, INDEX_JOB_COMMAND_PKEY, snapshot, job_id);
	if (store_scan_next(&scan))
		(void) (wait ? store_delete_latest(table, scan.slot)
					 : store_try_delete(table, &scan.slot->tts_tid, snapshot));
	store_scan_end(&scan);
}

/*
 * Store a job's command, replacing any earlier one. The scheduler checks at check_at whether the
 * job still exists. The caller must have enqueued the job or hold its lease.
 */
void
store_command_save(int64 job_id, int32 queue_id, const JobCommand *command, TimestampTz check_at)
{
	StoreTable *table = store_open(TABLE_JOB_COMMAND);
	Snapshot snapshot = store_get_snapshot();
	TupleTableSlot *slot = store_insert_slot(table, 0);

	store_command_delete(table, snapshot, job_id, true);
	slot_set(slot, Anum_job_command_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_job_command_check_at, TimestampTzGetDatum(check_at));
	slot_set(slot, Anum_job_command_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_job_command_warnings, Int32GetDatum(command->nwarnings));
	slot_set(slot, Anum_job_command_role, PointerGetDatum(command->role));
	slot_set(slot, Anum_job_command_defined_by, CStringGetTextDatum(command->defined_by));
	slot_set(slot, Anum_job_command_search_path, CStringGetTextDatum(command->search_path));
	slot_set(slot, Anum_job_command_command, CStringGetTextDatum(command->sql));
	if (command->warning)
		slot_set(slot, Anum_job_command_warning, CStringGetTextDatum(command->warning));
	store_insert(table, &slot, 1);
	store_release_snapshot(snapshot);
	store_close(table);
	CommandCounterIncrement();
}
