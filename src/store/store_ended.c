/*-------------------------------------------------------------------------
 *
 * store_ended.c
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
store_outcome_letter(Outcome outcome)
{
	return CharGetDatum(outcomes[outcome].letter);
}

/* Returns the outcome of a stored letter in lower or upper case; OUTCOME_NONE if it has none. */
Outcome
store_outcome_read(Datum letter)
{
	char lower = (char) pg_ascii_tolower((unsigned char) DatumGetChar(letter));
	Outcome outcome = lengthof(outcomes) - 1;

	while (outcome > OUTCOME_NONE && outcomes[outcome].letter != lower)
		outcome--;
	return outcome;
}

const char *
store_outcome_name(Outcome outcome)
{
	return outcomes[outcome].name;
}

/* Looks for a job in one table. If it is there, sets the fields of *search and returns true. */
static bool
find_in_table(EndedSearch *search, JobqTable which, Snapshot snapshot, int64 job_id)
{
	StoreTable *t = search->tables[which];
	bool dead = which == TABLE_DEAD_LETTER;

	if (t == NULL)
	{
		t = search->tables[which] = store_open_read(which);
		store_make_read_slot(t);
	}
	/* Most tables of the ring are empty. */
	if (RelationGetNumberOfBlocks(t->rel) == 0 ||
		!store_fetch(t, dead ? INDEX_DEAD_LETTER_PKEY : INDEX_HISTORY_ID, snapshot, job_id,
					 t->read_slot))
		return false;
	search->table = which;
	search->row = t->read_slot;
	search->queue_id = DatumGetInt32(
		slot_value(search->row, dead ? Anum_dead_letter_queue_id : Anum_history_queue_id));
	search->enqueued_by =
		slot_text(search->row, dead ? Anum_dead_letter_enqueued_by : Anum_history_enqueued_by);
	search->outcome =
		dead ? OUTCOME_DEAD : store_outcome_read(slot_value(search->row, Anum_history_state));
	/* Callers tell by the outcome which columns the row has. */
	if (!dead && (search->outcome == OUTCOME_NONE || search->outcome > OUTCOME_EXPIRED))
		store_damaged_job(job_id, "has an unrecognized state in the history table");
	return true;
}

/*
 * Searches for a job that has ended. Returns its outcome and sets the fields of *search, or returns
 * OUTCOME_NONE if the snapshot shows no such job: then it is live, or not known any more.
 *
 * *search starts with zeroes and serves any number of searches. It keeps the tables open until
 * store_ended_close().
 */
Outcome
store_ended_find(EndedSearch *search, Snapshot snapshot, int64 job_id)
{
	/*
	 * Most lookups are for recently finished jobs, such as a workflow's children, and those tend to
	 * share a history table. So start with the table in which this backend last found a job.
	 */
	static int last_part = 0;
	const int nparts = NUM_TABLES - TABLE_HISTORY;

	search->outcome = OUTCOME_NONE;
	search->queue_id = 0;
	search->enqueued_by = NULL;
	if (find_in_table(search, TABLE_DEAD_LETTER, snapshot, job_id))
		return search->outcome;
	for (int i = 0; i < nparts; i++)
	{
		int part = (last_part + i) % nparts;

		if (find_in_table(search, TABLE_HISTORY + part, snapshot, job_id))
		{
			last_part = part;
			break;
		}
	}
	return search->outcome;
}

void
store_ended_close(EndedSearch *search)
{
	for (JobqTable which = TABLE_DEAD_LETTER; which < NUM_TABLES; which++)
		store_close(search->tables[which]);
}
