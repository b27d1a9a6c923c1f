/*-------------------------------------------------------------------------
 *
 * store_finished.c
 *		Looks up finished jobs in the dead-letter and history tables.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/bufmgr.h"

#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"

/* Look for a job in one table. If found, fill in *lookup and return true. */
static bool
find_in_table(FinishedJobLookup *lookup, JobqTable table_id, Snapshot snapshot, int64 job_id)
{
	StoreTable *t = lookup->open_tables[table_id];
	bool dead = table_id == TABLE_DEAD_LETTER;

	if (t == NULL)
	{
		t = lookup->open_tables[table_id] = store_open_read(table_id);
		store_ensure_read_slot(t);
	}
	/* Most history tables are empty, so check the size before probing the index. */
	if (RelationGetNumberOfBlocks(t->rel) == 0 ||
		!store_fetch_by_id(t, dead ? INDEX_DEAD_LETTER_PKEY : INDEX_HISTORY_ID, snapshot, job_id,
						   t->read_slot))
		return false;
	lookup->found_in = table_id;
	lookup->row = t->read_slot;
	lookup->queue_id = DatumGetInt32(
		slot_value(lookup->row, dead ? Anum_dead_letter_queue_id : Anum_history_queue_id));
	lookup->enqueued_by =
		slot_text(lookup->row, dead ? Anum_dead_letter_enqueued_by : Anum_history_enqueued_by);
	lookup->outcome =
		dead ? OUTCOME_DEAD : store_outcome_decode(slot_value(lookup->row, Anum_history_state));
	/* Callers infer the row's layout from the outcome, so we can't let a bad value through. */
	if (!dead && (lookup->outcome == OUTCOME_NONE || lookup->outcome > OUTCOME_EXPIRED))
		store_report_corrupt_job(job_id, "has an unrecognized state in the history table");
	return true;
}

/*
 * Look up a finished job, fill in *lookup and return the outcome. Returns OUTCOME_NONE if no such
 * job is visible, meaning that it is either still live or no longer on record.
 *
 * *lookup must be zeroed before its first use, and can then be reused. It keeps tables open until
 * store_finished_close().
 */
JobOutcome
store_finished_find(FinishedJobLookup *lookup, Snapshot snapshot, int64 job_id)
{
	/*
	 * Most lookups are for recently finished jobs, such as a workflow's children, and those tend to
	 * share a history table. So start with the table in which this backend last found a job.
	 */
	static int last_part = 0;
	const int nparts = NUM_TABLES - TABLE_HISTORY;

	lookup->outcome = OUTCOME_NONE;
	lookup->queue_id = 0;
	lookup->enqueued_by = NULL;
	if (find_in_table(lookup, TABLE_DEAD_LETTER, snapshot, job_id))
		return lookup->outcome;
	for (int i = 0; i < nparts; i++)
	{
		int part = (last_part + i) % nparts;

		if (find_in_table(lookup, TABLE_HISTORY + part, snapshot, job_id))
		{
			last_part = part;
			break;
		}
	}
	return lookup->outcome;
}

void
store_finished_close(FinishedJobLookup *lookup)
{
	for (JobqTable table_id = TABLE_DEAD_LETTER; table_id < NUM_TABLES; table_id++)
		store_close(lookup->open_tables[table_id]);
}
