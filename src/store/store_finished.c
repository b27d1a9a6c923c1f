/*-------------------------------------------------------------------------
 *
 * store_finished.c
 *		Searches for jobs that have ended: among the dead letters and in the
 *		history.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/bufmgr.h"

#include "store/store.h"

/*
 * For each outcome, the letter in history.state and dependency.ended, and the state in the views.
 */
static const struct
{
	char letter;
	const char *name;
} outcomes[] = {
	[OUTCOME_COMPLETED] = {'c', "completed"}, [OUTCOME_CANCELLED] = {'x', "cancelled"},
	[OUTCOME_EXPIRED] = {'e', "expired"},     [OUTCOME_DEAD] = {'d', "dead"},
	[OUTCOME_DELETED] = {'r', "deleted"},
};

/* Returns the letter that is stored for an outcome. */
Datum
store_outcome_encode(JobOutcome outcome)
{
	return CharGetDatum(outcomes[outcome].letter);
}

/* Returns the outcome of a stored letter in lower or upper case; OUTCOME_NONE if it has none. */
JobOutcome
store_outcome_decode(Datum letter)
{
	char lower = (char) pg_ascii_tolower((unsigned char) DatumGetChar(letter));
	JobOutcome outcome = lengthof(outcomes) - 1;

	while (outcome > OUTCOME_NONE && outcomes[outcome].letter != lower)
		outcome--;
	return outcome;
}

const char *
store_outcome_name(JobOutcome outcome)
{
	return outcomes[outcome].name;
}

/* Looks for a job in one table. If it is there, sets the fields of *search and returns true. */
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
	/* Most tables of the ring are empty. */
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
	/* Callers tell by the outcome which columns the row has. */
	if (!dead && (lookup->outcome == OUTCOME_NONE || lookup->outcome > OUTCOME_EXPIRED))
		store_report_corrupt_job(job_id, "has an unrecognized state in the history table");
	return true;
}

/*
 * Searches for a job that has ended. Returns its outcome and sets the fields of *search, or returns
 * OUTCOME_NONE if the snapshot shows no such job: then it is live, or not known any more.
 *
 * *search starts with zeroes and serves any number of searches. It keeps the tables open until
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
