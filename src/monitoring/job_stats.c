/*-------------------------------------------------------------------------
 *
 * job_stats.c
 *		jobq._job_stats(): counts and run times of recent jobs, by name, group or worker.
 *
 * Per-name counters would slow down every completion, and the number of names is unbounded. We
 * therefore compute the statistics on demand from the history, the dead-letter table and the
 * failures of live jobs. (A job's failures move with it from one table to the next.) Each call
 * reads a bounded number of rows, and labels each count as exact, an estimate or a lower bound.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <math.h>

#include "access/stratnum.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "monitoring/slowdown.h"
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_recent.h"

PG_FUNCTION_INFO_V1(jobq_job_stats);

#define DEFAULT_HISTORY_PAGES 150
#define MAX_HISTORY_PAGES 2000
#define DEAD_LETTER_SCAN_LIMIT 2500 /* maximum dead jobs to read, divided among the queues */
#define FAILURE_SCAN_LIMIT 5000     /* maximum failed attempts of live jobs to read */

/*
 * Extrapolate a count only if its jobs appear on at least this many sampled pages. Otherwise a job
 * that ran once would be multiplied by the sampling factor. We count pages rather than jobs because
 * jobs arrive in bursts.
 */
#define MIN_SAMPLED_PAGES 30

/* Result columns of _job_stats(). */
enum
{
	STATS_QUEUE,
	STATS_KEY,
	STATS_COMPLETED,
	STATS_FAILED,
	STATS_DEAD,
	STATS_COST,
	STATS_RUN_SECONDS,
	STATS_RUN_P50,
	STATS_RUN_P95,
	STATS_RUN_TREND,
	STATS_SAMPLED,
	STATS_EXACT,
	STATS_COMPLETED_IS,
	STATS_FAILED_IS,
	STATS_DEAD_IS,
	STATS_RUN_BEFORE,
	STATS_RUN_AFTER,
	STATS_LAST_FAST_AT,
	STATS_FIRST_SLOW_AT,
	NUM_STATS_COLUMNS
};

/* An attribute that statistics can be grouped by, with its column number in each table. */
typedef struct StatsDimension
{
	const char *name;
	int history_attnum;
	int dead_letter_attnum;
	int job_attnum; /* 0 if the value comes from the failure row instead */
} StatsDimension;

static const StatsDimension dimensions[] = {
	{"name", Anum_history_name, Anum_dead_letter_name, Anum_job_name},
	{"group", Anum_history_group_key, Anum_dead_letter_group_key, Anum_job_group_key},
	{"worker", Anum_history_worker, Anum_dead_letter_worker, 0},
};

/* A sampled job that has completed, is dead, or has had a failed attempt. */
typedef struct JobSample
{
	int32 queue_id;
	char *key; /* grouping key, or NULL if the job has none */
	bool completed;
	bool dead;
	int32 nfailures;
	int32 cost; /* 0 unless completed */
	int bucket;
	double run_seconds; /* 0 unless completed */
	TimestampTz started_at;
	double weight;
	int page_number; /* ordinal of the sampled page, or 0 if the table was read in full */
} JobSample;

/* A count that may have to be extrapolated from a sample. */
typedef struct SampledCount
{
	int64 observed;
	double estimate;
	Bitmapset *pages; /* sampled pages that contributed to the count */
} SampledCount;

typedef struct JobStatsState
{
	int32 queue_id; /* 0 means all queues that the user can read */
	const StatsDimension *dimension;
	TimestampTz period_start;
	int64 period_usecs;
	JobSample *jobs;
	int njobs;
	int capacity;
	int max_pages;
	int current_page;          /* ordinal of the page being sampled */
	BlockNumber current_block; /* block number of that page */
	bool history_sampled;      /* only part of the history was read */
	bool failures_capped;      /* we hit FAILURE_SCAN_LIMIT */
	List *capped_queue_ids;    /* queues whose dead-letter scan was cut short */
} JobStatsState;

static void
add_sample(JobStatsState *state, JobSample sample)
{
	if (state->njobs == state->capacity)
	{
		state->capacity *= 2;
		state->jobs = repalloc(state->jobs, state->capacity * sizeof(JobSample));
	}
	state->jobs[state->njobs++] = sample;
}

static char *
get_key(TupleTableSlot *row, int column)
{
	text *key = slot_text(row, column);

	return key ? text_to_cstring(key) : NULL;
}

/* Return a string field from an element of a failures array, or NULL if it is missing. */
static char *
get_failure_field(const JsonbValue *failure, const char *field)
{
	JsonbValue *value = NULL;

	if (failure->type == jbvBinary && JsonContainerIsObject(failure->val.binary.data))
		value = getKeyJsonValueFromContainer(failure->val.binary.data, field, strlen(field), NULL);
	return value && value->type == jbvString
			   ? pnstrdup(value->val.string.val, value->val.string.len)
			   : NULL;
}

/*
 * Sample a finished job, along with the entries in its failures array that fall within the
 * reporting period. An entry recorded at cancelled_at only acknowledges the job's cancellation.
 */
static void
sample_finished_job(JobStatsState *state, JobSample job, TupleTableSlot *row, int key_column,
					int failures_column, TimestampTz cancelled_at)
{
	bool isnull;
	Datum datum = slot_datum(row, failures_column, &isnull);
	Jsonb *failures = isnull ? NULL : DatumGetJsonbP(datum);
	int32 total = failures && JB_ROOT_IS_ARRAY(failures) ? JB_ROOT_COUNT(failures) : 0;

	/* The array is in chronological order, so scan backward until we leave the period. */
	for (int i = total - 1; i >= 0; i--)
	{
		JsonbValue *failure = getIthJsonbValueFromContainer(&failures->root, i);
		char *at_text = get_failure_field(failure, "finished_at");
		TimestampTz at = DT_NOBEGIN;

		if (at_text)
			at = DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in, CStringGetDatum(at_text),
														 ObjectIdGetDatum(InvalidOid),
														 Int32GetDatum(-1)));
		if (at < state->period_start)
			break;
		if (at == cancelled_at)
			continue;
		/* A retry often runs on another worker, which must not be blamed for this attempt. */
		if (state->dimension->job_attnum == 0)
			add_sample(state, (JobSample) {.queue_id = job.queue_id,
										   .key = get_failure_field(failure, "worker"),
										   .nfailures = 1,
										   .weight = job.weight,
										   .page_number = job.page_number});
		else
			job.nfailures++;
	}
	if (failures && PointerGetDatum(failures) != datum)
		pfree(failures);
	if (job.completed || job.dead || job.nfailures > 0)
	{
		job.key = get_key(row, key_column);
		add_sample(state, job);
	}
}

/* Sample a history row, if it matches the queue filter and the job completed or had failures. */
static void
sample_history_row(TupleTableSlot *row, double weight, void *arg)
{
	JobStatsState *state = arg;
	JobSample job = {.queue_id = DatumGetInt32(slot_value(row, Anum_history_queue_id)),
					 .weight = weight};
	TimestampTz finished = DatumGetTimestampTz(slot_value(row, Anum_history_finished));
	bool never_started;
	Datum started = slot_datum(row, Anum_history_started, &never_started);
	JobOutcome outcome = store_outcome_decode(slot_value(row, Anum_history_state));

	if (state->queue_id != 0 && job.queue_id != state->queue_id)
		return;
	if (weight > 1)
	{
		state->current_page += ItemPointerGetBlockNumber(&row->tts_tid) != state->current_block;
		state->current_block = ItemPointerGetBlockNumber(&row->tts_tid);
		job.page_number = state->current_page;
	}
	if (outcome == OUTCOME_COMPLETED && !never_started)
	{
		bool no_cost;
		Datum cost = slot_datum(row, Anum_history_cost, &no_cost);
		double elapsed = Max((double) finished - state->period_start, 0);

		job.completed = true;
		job.cost = no_cost ? 1 : DatumGetInt32(cost);
		job.bucket =
			(int) Min(elapsed * NUM_TREND_BUCKETS / state->period_usecs, NUM_TREND_BUCKETS - 1);
		job.started_at = DatumGetTimestampTz(started);
		job.run_seconds = Max((double) finished - job.started_at, 0) / USECS_PER_SEC;
	}
	sample_finished_job(state, job, row, state->dimension->history_attnum, Anum_history_failures,
						outcome == OUTCOME_CANCELLED ? finished : DT_NOEND);
}

/* Sample up to "limit" of a queue's most recent dead jobs. Returns true if there may be more. */
static bool
sample_dead_jobs(JobStatsState *state, StoreTable *dead, int32 queue_id, int limit)
{
	ScanKeyData keys[2];
	StoreEntryScan scan;
	bool visible;
	bool more;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
				TimestampTzGetDatum(state->period_start));
	store_entry_scan_begin(&scan, dead, INDEX_DEAD_LETTER_DIED, GetActiveSnapshot(), keys, 2);
	while ((more = store_entry_scan_prev(&scan, &visible)) && scan.nentries <= limit)
	{
		CHECK_FOR_INTERRUPTS();
		if (visible)
			sample_finished_job(
				state, (JobSample) {.queue_id = queue_id, .dead = true, .weight = 1}, scan.slot,
				state->dimension->dead_letter_attnum, Anum_dead_letter_failures, DT_NOEND);
	}
	store_entry_scan_end(&scan);
	return more;
}

/* Sample a live job's failed attempt, if it falls within the reporting period. */
static void
sample_failure(JobStatsState *state, StoreTable *jobs, TupleTableSlot *failure)
{
	TupleTableSlot *job = jobs->read_slot;
	int32 queue_id;
	char *key;

	CHECK_FOR_INTERRUPTS();
	if (DatumGetTimestampTz(slot_value(failure, Anum_failure_at)) < state->period_start ||
		!store_job_fetch(jobs, GetActiveSnapshot(),
						 DatumGetInt64(slot_value(failure, Anum_failure_job_id)), NULL, job))
		return;
	queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	key = state->dimension->job_attnum ? get_key(job, state->dimension->job_attnum)
									   : get_key(failure, Anum_failure_worker);
	add_sample(state, (JobSample) {.queue_id = queue_id, .key = key, .nfailures = 1, .weight = 1});
}

/* Sample up to FAILURE_SCAN_LIMIT failed attempts of live jobs, newest job first. */
static void
sample_live_job_failures(JobStatsState *state)
{
	StoreTable *jobs = store_open_read(TABLE_JOB);
	StoreTable *failures = store_open_read(TABLE_FAILURE);
	ScanKeyData key;
	StoreEntryScan scan;
	bool visible;

	store_ensure_read_slot(jobs);
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(state->queue_id));
	if (state->queue_id != 0)
		store_entry_scan_begin(&scan, failures, INDEX_FAILURE_QUEUE, GetActiveSnapshot(), &key, 1);
	else
		store_entry_scan_begin(&scan, failures, INDEX_FAILURE_JOB, GetActiveSnapshot(), NULL, 0);
	while (scan.nentries < FAILURE_SCAN_LIMIT && store_entry_scan_prev(&scan, &visible))
		if (visible)
			sample_failure(state, jobs, scan.slot);
	state->failures_capped = scan.nentries >= FAILURE_SCAN_LIMIT;
	store_entry_scan_end(&scan);
	store_close(failures);
	store_close(jobs);
}

static void
collect_samples(JobStatsState *state)
{
	StoreTable *dead = store_open_read(TABLE_DEAD_LETTER);
	int32 *ids = &state->queue_id;
	int n = state->queue_id != 0 ? 1 : queue_list_ids(CurrentMemoryContext, &ids);
	int ndead_queues = 0;

	state->capacity = 1024;
	state->jobs = palloc(state->capacity * sizeof(JobSample));
	for (int i = 0; i < n; i++)
		ndead_queues += sample_dead_jobs(state, dead, ids[i], 0);
	for (int i = 0; i < n && ndead_queues > 0; i++)
		if (sample_dead_jobs(state, dead, ids[i], Max(DEAD_LETTER_SCAN_LIMIT / ndead_queues, 20)))
			state->capped_queue_ids = lappend_int(state->capped_queue_ids, ids[i]);
	store_close(dead);
	sample_live_job_failures(state);
	state->history_sampled =
		!store_recent_foreach_job(GetActiveSnapshot(), state->queue_id, state->period_start,
								  state->max_pages, sample_history_row, state);
}

/* Compare two samples by queue and grouping key. Equal samples belong to the same result row. */
static int
compare_keys(const JobSample *a, const JobSample *b)
{
	if (a->queue_id != b->queue_id)
		return a->queue_id < b->queue_id ? -1 : 1;
	return a->key && b->key ? strcmp(a->key, b->key) : (a->key != NULL) - (b->key != NULL);
}

/* qsort comparator: order by queue and key, then completed jobs first, then by run time. */
static int
compare_samples(const void *x, const void *y)
{
	const JobSample *a = x;
	const JobSample *b = y;
	int result = compare_keys(a, b);

	if (result == 0)
		result = b->completed - a->completed;
	return result != 0 ? result
					   : (a->run_seconds > b->run_seconds) - (a->run_seconds < b->run_seconds);
}

/* Return a weighted run time percentile. The n jobs must be sorted by run time. */
static Datum
run_time_percentile(const JobSample *jobs, int n, double fraction)
{
	double total = 0;
	double cumulative = 0;

	for (int i = 0; i < n; i++)
		total += jobs[i].weight;
	for (int i = 0; i < n; i++)
	{
		cumulative += jobs[i].weight;
		if (cumulative >= total * fraction)
			return Float8GetDatum(jobs[i].run_seconds);
	}
	return Float8GetDatum(0);
}

/* Compute the trend and slowdown columns from n completed jobs, sorted by run time. */
static void
fill_trend_columns(const JobSample *jobs, int n, Datum *values, bool *nulls)
{
	JobRun *runs = palloc(n * sizeof(JobRun));
	double medians[NUM_TREND_BUCKETS];
	Datum elements[NUM_TREND_BUCKETS];
	bool empty[NUM_TREND_BUCKETS];
	int total[NUM_TREND_BUCKETS] = {0};
	int seen[NUM_TREND_BUCKETS] = {0};
	int length = NUM_TREND_BUCKETS;
	int lbound = 1;
	Slowdown slowdown = {0};

	for (int i = 0; i < NUM_TREND_BUCKETS; i++)
		medians[i] = -1;
	for (int i = 0; i < n; i++)
	{
		total[jobs[i].bucket]++;
		runs[i] = (JobRun) {jobs[i].started_at, jobs[i].run_seconds, jobs[i].bucket};
	}
	for (int i = 0; i < n; i++)
		if (++seen[jobs[i].bucket] == (total[jobs[i].bucket] + 1) / 2)
			medians[jobs[i].bucket] = jobs[i].run_seconds;
	for (int i = 0; i < NUM_TREND_BUCKETS; i++)
	{
		elements[i] = Float8GetDatum(medians[i]);
		empty[i] = total[i] == 0;
	}
	values[STATS_RUN_TREND] =
		PointerGetDatum(construct_md_array(elements, empty, 1, &length, &lbound, FLOAT8OID,
										   sizeof(float8), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	if (!slowdown_detect(medians, runs, n, &slowdown))
		for (int column = STATS_RUN_BEFORE; column <= STATS_FIRST_SLOW_AT; column++)
			nulls[column] = true;
	values[STATS_RUN_BEFORE] = Float8GetDatum(slowdown.median_before);
	values[STATS_RUN_AFTER] = Float8GetDatum(slowdown.median_after);
	values[STATS_LAST_FAST_AT] = TimestampTzGetDatum(slowdown.last_fast_at);
	values[STATS_FIRST_SLOW_AT] = TimestampTzGetDatum(slowdown.first_slow_at);
	pfree(runs);
}

static void
sampled_count_add(SampledCount *tally, const JobSample *job, int n)
{
	tally->observed += n;
	tally->estimate += n * job->weight;
	if (n > 0 && job->page_number > 0)
		tally->pages = bms_add_member(tally->pages, job->page_number);
}

/*
 * Set a count and its accuracy label. "capped" means that a scan was cut short, so the rows that we
 * saw are not a representative sample and can't be extrapolated.
 */
static void
fill_count_columns(const SampledCount *tally, bool sampled, bool capped, Datum *count,
				   Datum *accuracy)
{
	if (!capped && bms_num_members(tally->pages) >= MIN_SAMPLED_PAGES)
	{
		*count = Int64GetDatum((int64) rint(tally->estimate));
		*accuracy = CStringGetTextDatum("about");
	}
	else
	{
		*count = Int64GetDatum(tally->observed);
		*accuracy = CStringGetTextDatum(sampled || capped ? "at_least" : "exact");
	}
}

/* Emit the row for n sorted samples with the same queue and key, if the user can read it. */
static void
emit_stats_row(ReturnSetInfo *rsinfo, const JobStatsState *state, const JobSample *jobs, int n)
{
	QueueInfo *queue = queue_by_id(jobs->queue_id);
	Datum values[NUM_STATS_COLUMNS];
	bool nulls[NUM_STATS_COLUMNS] = {false};
	SampledCount completed = {0};
	SampledCount failed = {0};
	SampledCount dead = {0};
	double cost = 0;
	double run_seconds = 0;
	bool dead_capped = list_member_int(state->capped_queue_ids, jobs->queue_id);
	int ncompleted = 0; /* completed jobs sort to the front of the array */

	if (queue == NULL || !privileges_held(queue, PRIVILEGES_TO_READ))
		return;
	for (int i = 0; i < n; i++)
	{
		ncompleted += jobs[i].completed;
		sampled_count_add(&completed, &jobs[i], jobs[i].completed);
		sampled_count_add(&failed, &jobs[i], jobs[i].nfailures);
		sampled_count_add(&dead, &jobs[i], jobs[i].dead);
		cost += jobs[i].cost * jobs[i].weight;
		run_seconds += jobs[i].run_seconds * jobs[i].weight;
	}
	values[STATS_QUEUE] = CStringGetTextDatum(queue->name);
	values[STATS_KEY] = CStringGetTextDatum(jobs->key ? jobs->key : "");
	nulls[STATS_KEY] = jobs->key == NULL;
	fill_count_columns(&completed, state->history_sampled, false, &values[STATS_COMPLETED],
					   &values[STATS_COMPLETED_IS]);
	fill_count_columns(&failed, state->history_sampled, dead_capped || state->failures_capped,
					   &values[STATS_FAILED], &values[STATS_FAILED_IS]);
	fill_count_columns(&dead, false, dead_capped, &values[STATS_DEAD], &values[STATS_DEAD_IS]);
	values[STATS_COST] = Float8GetDatum(rint(cost));
	values[STATS_RUN_SECONDS] = Float8GetDatum(run_seconds);
	values[STATS_RUN_P50] = run_time_percentile(jobs, ncompleted, 0.5);
	values[STATS_RUN_P95] = run_time_percentile(jobs, ncompleted, 0.95);
	nulls[STATS_RUN_P50] = nulls[STATS_RUN_P95] = ncompleted == 0;
	fill_trend_columns(jobs, ncompleted, values, nulls);
	values[STATS_SAMPLED] = Int64GetDatum(n);
	values[STATS_EXACT] = BoolGetDatum(!state->history_sampled);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/* Parse the "per" argument. Raises 22004 if it is null, and 22023 if it is unrecognized. */
static const StatsDimension *
get_dimension_arg(FunctionCallInfo fcinfo, int argno)
{
	char *name;

	arg_not_null(fcinfo, argno, "per");
	name = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	for (int i = 0; i < lengthof(dimensions); i++)
		if (strcmp(name, dimensions[i].name) == 0)
			return &dimensions[i];
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid value for per: \"%s\"", name),
					errhint("Valid values are \"name\", \"group\", and \"worker\".")));
}

/*
 * _job_stats(queue, per, period, max_pages): return one row for each job name, group or worker that
 * had completed jobs, dead jobs or failed attempts during the period. A null queue means all
 * readable queues.
 *
 * Raises 42501 or 42704 for an inaccessible queue, and 22004 or 22023 for a null or invalid
 * argument.
 */
Datum
jobq_job_stats(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	JobStatsState state = {.current_block = InvalidBlockNumber};
	int first = 0;

	(void) check_call_allowed("_job_stats", CALL_READS);
	if (!PG_ARGISNULL(0))
		state.queue_id = privileges_require_queue_arg(fcinfo, 0, PRIVILEGES_TO_READ)->id;
	state.dimension = get_dimension_arg(fcinfo, 1);
	arg_not_null(fcinfo, 2, "period");
	state.period_usecs = arg_interval(fcinfo, 2, "period", 0, USECS_PER_SEC, JOBQ_MAX_DELAY_USECS);
	state.max_pages =
		arg_int32_range(fcinfo, 3, "max_pages", DEFAULT_HISTORY_PAGES, 1, MAX_HISTORY_PAGES);
	state.period_start = clock_now() - state.period_usecs;
	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_STATS_COLUMNS)
		elog(ERROR, "_job_stats() must return %d columns", NUM_STATS_COLUMNS);
	collect_samples(&state);
	qsort(state.jobs, state.njobs, sizeof(JobSample), compare_samples);
	for (int i = 1; i <= state.njobs; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (i < state.njobs && compare_keys(&state.jobs[first], &state.jobs[i]) == 0)
			continue;
		emit_stats_row(rsinfo, &state, &state.jobs[first], i - first);
		first = i;
	}
	return (Datum) 0;
}
