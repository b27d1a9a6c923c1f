/*-------------------------------------------------------------------------
 *
 * job_log.c
 *		jobq.job_log(), which returns a job's log lines.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/result.h"
#include "cache/privileges.h"
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"
#include "store/store_log.h"

PG_FUNCTION_INFO_V1(jobq_job_log);

#define DEFAULT_MAX_LINES 1000
#define MAX_LINES 100000

/* Working state for one job_log() call. */
typedef struct LogPage
{
	ReturnSetInfo *rsinfo;
	int64 job_id;
	int64 start_after;
	int lines_left; /* lines remaining before we reach max_lines */
} LogPage;

/* LogEntryCallback that emits an entry's lines. Returns false once the page is full. */
static bool
emit_log_lines(const LogEntry *entry, void *arg)
{
	LogPage *page = arg;
	int64 n = JsonContainerSize(entry->lines);
	int64 line_offset = entry->last_line - n;

	for (int64 i = page->start_after > line_offset
					   ? Min(page->start_after, entry->last_line) - line_offset
					   : 0;
		 i < n && page->lines_left > 0; i++)
	{
		Jsonb *line = JsonbValueToJsonb(getIthJsonbValueFromContainer(entry->lines, (uint32) i));
		Datum values[] = {Int64GetDatum(line_offset + i + 1), Int32GetDatum(entry->attempt),
						  TimestampTzGetDatum(entry->logged_at), JsonbPGetDatum(line),
						  Int32GetDatum(entry->run_number)};
		bool nulls[lengthof(values)] = {false};

		CHECK_FOR_INTERRUPTS();
		tuplestore_putvalues(page->rsinfo->setResult, page->rsinfo->setDesc, values, nulls);
		pfree(line);
		page->lines_left--;
	}
	return page->lines_left > 0;
}

/* Emit a live job's log if the user can read it. Returns false if there is no such live job. */
static bool
read_live_job_log(LogPage *page, Snapshot snapshot)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	bool found = store_job_fetch(job, snapshot, page->job_id, NULL, slot);

	if (found &&
		privileges_held_on_job(queue_by_id(DatumGetInt32(slot_value(slot, Anum_job_queue_id))),
							   PRIVILEGES_TO_READ, slot_text(slot, Anum_job_enqueued_by)))
		store_log_read_live(snapshot, page->job_id, page->start_after, emit_log_lines, page);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return found;
}

/* Emit a job's log from the dead-letter table or the history, if the user can read it. */
static void
read_finished_job_log(LogPage *page, Snapshot snapshot)
{
	FinishedJobLookup lookup = {0};
	JobOutcome outcome = store_finished_find(&lookup, snapshot, page->job_id);
	int column = outcome == OUTCOME_DEAD ? Anum_dead_letter_log : Anum_history_log;

	if (outcome != OUTCOME_NONE && !slot_attisnull(lookup.row, column) &&
		privileges_held_on_job(queue_by_id(lookup.queue_id), PRIVILEGES_TO_READ,
							   lookup.enqueued_by))
		store_log_read_finished(DatumGetJsonbP(slot_value(lookup.row, column)), page->start_after,
								emit_log_lines, page);
	store_finished_close(&lookup);
}

/*
 * job_log(job_id, start_after, max_lines): return a job's log lines, starting after line number
 * start_after. Returns no rows if the job doesn't exist or the current user can't read it. We use a
 * single snapshot, so the log is found even if the job finishes concurrently.
 *
 * Raises 22023 if max_lines is out of range.
 */
Datum
jobq_job_log(PG_FUNCTION_ARGS)
{
	LogPage page = {.rsinfo = (ReturnSetInfo *) fcinfo->resultinfo};

	(void) check_call_allowed("job_log", CALL_READS);
	page.start_after = PG_ARGISNULL(1) ? 0 : Max(PG_GETARG_INT64(1), 0);
	page.lines_left = arg_int32_range(fcinfo, 2, "max_lines", DEFAULT_MAX_LINES, 1, MAX_LINES);
	result_set_init(fcinfo);
	if (PG_ARGISNULL(0))
		return (Datum) 0;
	page.job_id = PG_GETARG_INT64(0);
	if (!read_live_job_log(&page, GetActiveSnapshot()))
		read_finished_job_log(&page, GetActiveSnapshot());
	return (Datum) 0;
}
