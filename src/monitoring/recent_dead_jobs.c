/*-------------------------------------------------------------------------
 *
 * recent_dead_jobs.c
 *		Group a queue's dead jobs by error kind, for problems().
 *
 * Usually there are few dead jobs, and one scan reads them all. Otherwise we use the error kind
 * index to find each kind's earliest failure, and to count its jobs up to a limit. We start with
 * the kinds seen most recently, so that thousands of old kinds can't hide a new outage.
 *
 * Dead jobs that have since been canceled or replaced need no attention, and are not counted.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "monitoring/recent_dead_jobs.h"
#include "store/error_kind.h"

/* Looking up an error kind costs about as much as counting this many rows. */
#define ERROR_KIND_LOOKUP_COST 20

/* Begin a scan of the dead jobs that need attention and died in the range [from, until). */
static void
begin_scan(StoreScan *scan, const DeadJobScan *search, int32 queue_id, TimestampTz from,
		   TimestampTz until)
{
	ScanKeyData keys[3];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
				TimestampTzGetDatum(from));
	ScanKeyInit(&keys[2], 2, BTLessStrategyNumber, F_TIMESTAMPTZ_LT, TimestampTzGetDatum(until));
	store_scan_begin(scan, search->dead_table, INDEX_DEAD_LETTER_OPEN, search->snapshot, keys, 3);
}

/* Return true if the queue has any dead job that needs attention, even one in excluded_ids. */
bool
recent_dead_jobs_exist(const DeadJobScan *search, int32 queue_id)
{
	StoreScan scan;
	bool found;

	begin_scan(&scan, search, queue_id, DT_NOBEGIN, DT_NOEND);
	found = store_scan_prev(&scan);
	store_scan_end(&scan);
	return found;
}

static int
compare_ids(const void *a, const void *b)
{
	return (*(const int64 *) a > *(const int64 *) b) - (*(const int64 *) a < *(const int64 *) b);
}

/* Return true if a dead job matches the dead_letter_open index predicate and isn't excluded. */
static bool
dead_job_needs_attention(const DeadJobScan *search, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_dead_letter_id));

	CHECK_FOR_INTERRUPTS();
	if (slot_bool(row, Anum_dead_letter_outdated) &&
		strcmp(text_to_cstring(slot_text(row, Anum_dead_letter_reason)), "expired") != 0)
		return false;
	return bsearch(&id, search->excluded_ids, search->nexcluded, sizeof(int64), compare_ids) ==
		   NULL;
}

static TimestampTz
get_failure_time(TupleTableSlot *row)
{
	return DatumGetTimestampTz(slot_value(row, Anum_dead_letter_died));
}

/* Return the ErrorSummary in *kinds for a dead job's error kind, appending one if necessary. */
static ErrorSummary *
find_or_add_summary(const DeadJobScan *search, List **kinds, TupleTableSlot *row)
{
	char *kind = text_to_cstring(store_error_kind(store_dead_letter_error(row)));
	ErrorSummary *summary;
	ListCell *lc;

	foreach (lc, *kinds)
	{
		summary = lfirst(lc);
		if (strcmp(summary->error_kind, kind) == 0)
			return summary;
	}
	summary = palloc(sizeof(ErrorSummary));
	*summary =
		(ErrorSummary) {.error_kind = kind, .ids = palloc(search->max_recent_jobs * sizeof(int64))};
	*kinds = lappend(*kinds, summary);
	return summary;
}

static void
summary_add_id(const DeadJobScan *search, ErrorSummary *summary, int64 id)
{
	if (summary->nids < search->max_recent_jobs)
		summary->ids[summary->nids++] = id;
	else
		summary->ids_truncated = true;
}

/* Add a dead job to a summary. Jobs must be added newest first. */
static void
summary_add_job(const DeadJobScan *search, ErrorSummary *summary, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_dead_letter_id));

	if (summary->njobs++ == 0)
	{
		summary->error = store_error_first_line(store_dead_letter_error(row));
		summary->latest_job_id = id;
		summary->last_failed_at = get_failure_time(row);
	}
	if (!slot_bool(row, Anum_dead_letter_outdated))
		summary_add_id(search, summary, id);
	summary->first_failed_at = get_failure_time(row);
}

/* Add a queue's max_recent_jobs newest dead jobs to *kinds. Returns true if there are no more. */
static bool
count_recent_dead_jobs(const DeadJobScan *search, int32 queue_id, List **kinds)
{
	StoreScan scan;
	int n = 0;

	begin_scan(&scan, search, queue_id, search->cutoff, DT_NOEND);
	while (n <= search->max_recent_jobs && store_scan_prev(&scan))
		if (dead_job_needs_attention(search, scan.slot) && n++ < search->max_recent_jobs)
			summary_add_job(search, find_or_add_summary(search, kinds, scan.slot), scan.slot);
	store_scan_end(&scan);
	return n <= search->max_recent_jobs;
}

/*
 * Recount the dead jobs of one error kind from scratch, and find the earliest failure time. Returns
 * the cost of doing so, measured in rows.
 */
static int
count_error_kind(const DeadJobScan *search, int32 queue_id, ErrorSummary *summary)
{
	ScanKeyData keys[4];
	StoreScan scan;
	int rows = 0;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ,
				CStringGetTextDatum(summary->error_kind));
	ScanKeyInit(&keys[2], 3, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
				TimestampTzGetDatum(search->cutoff));
	ScanKeyInit(&keys[3], 3, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(summary->njobs > 0 ? summary->last_failed_at : DT_NOEND));
	summary->njobs = summary->nids = 0;
	summary->ids_truncated = false;
	store_scan_begin(&scan, search->dead_table, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys, 4);
	while (store_scan_prev(&scan) && rows++ < search->max_jobs_per_error_kind)
		if (dead_job_needs_attention(search, scan.slot))
			summary_add_job(search, summary, scan.slot);
	store_scan_end(&scan);
	summary->capped = rows > search->max_jobs_per_error_kind;
	if (summary->capped)
	{
		summary->ids_truncated = true;
		summary->first_failed_at = 0;
		store_scan_begin(&scan, search->dead_table, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys,
						 3);
		for (int i = 0; i < rows && summary->first_failed_at == 0 && store_scan_next(&scan); i++)
			if (dead_job_needs_attention(search, scan.slot))
				summary->first_failed_at = get_failure_time(scan.slot);
		store_scan_end(&scan);
	}
	return ERROR_KIND_LOOKUP_COST + rows;
}

/*
 * Return the summary for the error kind that follows "after" in the index, or NULL at the end. Pass
 * NULL to get the first kind.
 */
static ErrorSummary *
next_error_kind(const DeadJobScan *search, int32 queue_id, List **kinds, const ErrorSummary *after)
{
	ErrorSummary *summary = NULL;
	ScanKeyData keys[2];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	if (after)
		ScanKeyInit(&keys[1], 2, BTGreaterStrategyNumber, F_TEXT_GT,
					CStringGetTextDatum(after->error_kind));
	store_scan_begin(&scan, search->dead_table, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys,
					 after ? 2 : 1);
	if (store_scan_next(&scan))
		summary = find_or_add_summary(search, kinds, scan.slot);
	store_scan_end(&scan);
	return summary;
}

/*
 * Recount the error kinds in *kinds, and then add the queue's remaining kinds. Returns false if we
 * ran out of budget before finding them all.
 */
static bool
count_dead_jobs_by_error_kind(const DeadJobScan *search, int32 queue_id, List **kinds)
{
	int budget = MAX_ERROR_SUMMARIES * search->max_jobs_per_error_kind;
	ErrorSummary *summary;
	ListCell *lc;

	foreach (lc, *kinds)
	{
		summary = lfirst(lc);
		summary->capped = summary->ids_truncated = true;
		summary->first_failed_at = 0;
		if (budget > 0)
			budget -= count_error_kind(search, queue_id, summary);
	}
	for (summary = NULL; budget > 0; budget--)
	{
		summary = next_error_kind(search, queue_id, kinds, summary);
		if (summary == NULL)
			return true;
		if (summary->njobs == 0)
			budget -= count_error_kind(search, queue_id, summary);
	}
	return false;
}

/* list_sort comparator: most frequent error kinds first, with ties in alphabetical order. */
static int
compare_summaries(const ListCell *x, const ListCell *y)
{
	const ErrorSummary *a = lfirst(x);
	const ErrorSummary *b = lfirst(y);

	return a->njobs != b->njobs ? b->njobs - a->njobs : strcmp(a->error_kind, b->error_kind);
}

static void
merge_summaries(const DeadJobScan *search, ErrorSummary *into, const ErrorSummary *other)
{
	into->mixed_kinds = true;
	into->njobs += other->njobs;
	into->capped |= other->capped;
	into->ids_truncated |= other->ids_truncated;
	into->first_failed_at = Min(into->first_failed_at, other->first_failed_at);
	for (int i = 0; i < other->nids; i++)
		summary_add_id(search, into, other->ids[i]);
	if (other->last_failed_at > into->last_failed_at)
	{
		into->last_failed_at = other->last_failed_at;
		into->latest_job_id = other->latest_job_id;
		into->error = other->error;
	}
}

/* Summarize a queue's recent dead jobs by error kind, in the current memory context. */
void
recent_dead_jobs_summarize(const DeadJobScan *search, int32 queue_id,
						   ErrorSummary summaries[MAX_ERROR_SUMMARIES])
{
	ErrorSummary *rest = &summaries[MAX_ERROR_SUMMARIES - 1];
	List *kinds = NIL;
	bool complete = count_recent_dead_jobs(search, queue_id, &kinds);

	if (!complete)
	{
		list_sort(kinds, compare_summaries);
		complete = count_dead_jobs_by_error_kind(search, queue_id, &kinds);
	}
	list_sort(kinds, compare_summaries);
	memset(summaries, 0, MAX_ERROR_SUMMARIES * sizeof(ErrorSummary));
	for (int i = 0; i < list_length(kinds); i++)
	{
		const ErrorSummary *summary = list_nth(kinds, i);

		if (i < MAX_ERROR_SUMMARIES)
			summaries[i] = *summary;
		else if (summary->njobs > 0)
			merge_summaries(search, rest, summary);
	}
	if (rest->mixed_kinds && !complete)
	{
		rest->capped = true;
		rest->first_failed_at = 0;
	}
}

/* Summarize a queue's old dead jobs, whatever their errors. The result lists no IDs. */
ErrorSummary
old_dead_jobs_summarize(const DeadJobScan *search, int32 queue_id)
{
	DeadJobScan without_ids = *search;
	ErrorSummary summary = {0};
	StoreScan scan;
	int rows = 0;

	without_ids.max_recent_jobs = 0;
	begin_scan(&scan, search, queue_id, DT_NOBEGIN, search->cutoff);
	while (store_scan_prev(&scan) && rows++ < search->max_jobs_per_error_kind)
		if (dead_job_needs_attention(search, scan.slot))
			summary_add_job(&without_ids, &summary, scan.slot);
	store_scan_end(&scan);
	summary.capped = rows > search->max_jobs_per_error_kind;
	if (summary.capped)
	{
		begin_scan(&scan, search, queue_id, DT_NOBEGIN, search->cutoff);
		if (store_scan_next(&scan))
			summary.first_failed_at = get_failure_time(scan.slot);
		store_scan_end(&scan);
	}
	return summary;
}
