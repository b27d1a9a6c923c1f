/*-------------------------------------------------------------------------
 *
 * job_stats.c
 *		jobq._job_stats(): how many jobs have ended lately and how long they ran, by name, group or
 *		worker.
 *
 * Per-name counters would slow down every completion, and the number of names is unbounded. The
 * statistics are therefore computed on demand from the history, the dead letters and the failures
 * of live jobs. A job's failures move with it between these tables. Each call reads a limited
 * number of rows, and says of each count whether it is exact, an estimate or a lower bound.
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
#include "store/store_recent.h"

PG_FUNCTION_INFO_V1(jobq_job_stats);

#define HISTORY_PAGES 150
#define MAX_HISTORY_PAGES 2000
#define DEAD_LETTERS 2500 /* of all queues together */
#define FAILURES 5000     /* of live jobs */

/*
 * A count is extrapolated only from jobs on at least this many sampled pages. Otherwise a job that
 * ran once would be multiplied by the sampling factor. Pages count because jobs come in bursts.
 */
#define MIN_SAMPLED_PAGES 30

/* The columns of _job_stats(). */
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

/* What jobs can be counted by, and its columns in the tables. */
typedef struct Dimension
{
	const char *name;
	int history;
	int dead;
	int live; /* 0: the row of the failure has it */
} Dimension;

static const Dimension dimensions[] = {
	{"name", Anum_history_name, Anum_dead_letter_name, Anum_job_name},
	{"group", Anum_history_group_key, Anum_dead_letter_group_key, Anum_job_group_key},
	{"worker", Anum_history_worker, Anum_dead_letter_worker, 0},
};

/* A job that has completed, died or failed. */
typedef struct Ended
{
	int32 queue_id;
	char *key; /* NULL: it has none */
	bool completed;
	bool dead;
	int32 failures;
	int32 cost; /* 0 unless it has completed */
	int step;
	double run; /* seconds; 0 unless it has completed */
	TimestampTz started;
	double weight;
	int page; /* its number among the sampled pages; 0 if its table was read completely */
} Ended;

/* A count that may come from a sample. */
typedef struct Tally
{
	int64 seen;
	double estimate;
	Bitmapset *pages; /* the sampled pages that have contributed */
} Tally;

typedef struct Collection
{
	int32 queue_id; /* 0: all queues that the user may read */
	const Dimension *per;
	TimestampTz since;
	int64 period;
	Ended *jobs;
	int n;
	int capacity;
	int max_pages;
	int page;          /* the number of the current sampled page */
	BlockNumber block; /* and its block */
	bool sampled;      /* only part of the history was read */
	bool live_capped;  /* not all failures of live jobs were read */
	List *dead_capped; /* the IDs of the queues whose dead letters were not all read */
} Collection;

static Ended *
add_job(Collection *c, int32 queue_id, const text *key)
{
	if (c->n == c->capacity)
	{
		c->capacity *= 2;
		c->jobs = repalloc(c->jobs, c->capacity * sizeof(Ended));
	}
	c->jobs[c->n] =
		(Ended){.queue_id = queue_id, .key = key ? text_to_cstring(key) : NULL, .weight = 1};
	return &c->jobs[c->n++];
}

/* Returns how many elements of the column failures of a row lie in the period. */
static int32
count_failures(const Collection *c, TupleTableSlot *row, int column)
{
	bool none;
	Datum datum = slot_datum(row, column, &none);
	Jsonb *failures = none ? NULL : DatumGetJsonbP(datum);
	int32 all = failures && JB_ROOT_IS_ARRAY(failures) ? JB_ROOT_COUNT(failures) : 0;
	int32 n = 0;

	/* The latest one is last. */
	for (; n < all; n++)
	{
		JsonbValue *failure = getIthJsonbValueFromContainer(&failures->root, all - 1 - n);
		JsonbValue *at = NULL;

		if (failure->type == jbvBinary && JsonContainerIsObject(failure->val.binary.data))
			at = getKeyJsonValueFromContainer(failure->val.binary.data, "finished_at",
											  strlen("finished_at"), NULL);
		if (at == NULL || at->type != jbvString ||
			DatumGetTimestampTz(DirectFunctionCall3(
				timestamptz_in, CStringGetDatum(pnstrdup(at->val.string.val, at->val.string.len)),
				ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1))) < c->since)
			break;
	}
	if (failures && PointerGetDatum(failures) != datum)
		pfree(failures);
	return n;
}

/* Adds a row of the history, if the caller asks for its queue, and it has completed or failed. */
static void
add_finished(TupleTableSlot *row, double weight, void *arg)
{
	Collection *c = arg;
	int32 queue_id = DatumGetInt32(slot_value(row, Anum_history_queue_id));
	double finished = (double) DatumGetTimestampTz(slot_value(row, Anum_history_finished));
	bool never_started;
	Datum started = slot_datum(row, Anum_history_started, &never_started);
	bool completed = !never_started &&
					 store_outcome_read(slot_value(row, Anum_history_state)) == OUTCOME_COMPLETED;
	int32 failures;
	bool no_cost;
	Datum cost;
	Ended *job;

	if (c->queue_id != 0 && queue_id != c->queue_id)
		return;
	failures = count_failures(c, row, Anum_history_failures);
	if (!completed && failures == 0)
		return;
	job = add_job(c, queue_id, slot_text(row, c->per->history));
	job->completed = completed;
	job->failures = failures;
	job->weight = weight;
	if (weight > 1)
	{
		c->page += ItemPointerGetBlockNumber(&row->tts_tid) != c->block;
		c->block = ItemPointerGetBlockNumber(&row->tts_tid);
		job->page = c->page;
	}
	if (!completed)
		return;
	cost = slot_datum(row, Anum_history_cost, &no_cost);
	job->cost = no_cost ? 1 : DatumGetInt32(cost);
	job->step = (int) Min(Max(finished - c->since, 0) * TREND_STEPS / c->period, TREND_STEPS - 1);
	job->started = DatumGetTimestampTz(started);
	job->run = Max(finished - DatumGetTimestampTz(started), 0) / USECS_PER_SEC;
}

/* Adds up to `limit` of a queue's latest dead letters. Returns true if there may be more. */
static bool
add_dead(Collection *c, StoreTable *dead, int32 queue_id, int limit)
{
	ScanKeyData keys[2];
	StoreWalk walk;
	bool visible;
	bool more;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
				TimestampTzGetDatum(c->since));
	store_walk_begin(&walk, dead, INDEX_DEAD_LETTER_DIED, GetActiveSnapshot(), keys, 2);
	while ((more = store_walk_back(&walk, &visible)) && walk.walked <= limit)
	{
		CHECK_FOR_INTERRUPTS();
		if (visible)
		{
			Ended *job = add_job(c, queue_id, slot_text(walk.slot, c->per->dead));

			job->dead = true;
			job->failures = count_failures(c, walk.slot, Anum_dead_letter_failures);
		}
	}
	store_walk_end(&walk);
	return more;
}

/* Adds a live job's failure, if it lies in the period. */
static void
add_failure(Collection *c, StoreTable *jobs, TupleTableSlot *failure)
{
	TupleTableSlot *job = jobs->read_slot;
	int32 queue_id;
	text *key;

	CHECK_FOR_INTERRUPTS();
	if (DatumGetTimestampTz(slot_value(failure, Anum_failure_at)) < c->since ||
		!store_job_fetch(jobs, GetActiveSnapshot(),
						 DatumGetInt64(slot_value(failure, Anum_failure_job_id)), NULL, job))
		return;
	queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	key = c->per->live ? slot_text(job, c->per->live) : slot_text(failure, Anum_failure_worker);
	add_job(c, queue_id, key)->failures = 1;
}

/* Adds a limited number of failures of live jobs, newest job first. */
static void
add_live(Collection *c)
{
	StoreTable *jobs = store_open_read(TABLE_JOB);
	StoreTable *failures = store_open_read(TABLE_FAILURE);
	ScanKeyData key;
	StoreWalk walk;
	bool visible;

	store_make_read_slot(jobs);
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(c->queue_id));
	if (c->queue_id != 0)
		store_walk_begin(&walk, failures, INDEX_FAILURE_QUEUE, GetActiveSnapshot(), &key, 1);
	else
		store_walk_begin(&walk, failures, INDEX_FAILURE_JOB, GetActiveSnapshot(), NULL, 0);
	while (walk.walked < FAILURES && store_walk_back(&walk, &visible))
		if (visible)
			add_failure(c, jobs, walk.slot);
	c->live_capped = walk.walked >= FAILURES;
	store_walk_end(&walk);
	store_close(failures);
	store_close(jobs);
}

static void
collect(Collection *c)
{
	StoreTable *dead = store_open_read(TABLE_DEAD_LETTER);
	int32 *ids = &c->queue_id;
	int n = c->queue_id != 0 ? 1 : queue_ids(CurrentMemoryContext, &ids);
	int with_dead = 0;

	c->capacity = 1024;
	c->jobs = palloc(c->capacity * sizeof(Ended));
	for (int i = 0; i < n; i++)
		with_dead += add_dead(c, dead, ids[i], 0);
	for (int i = 0; i < n && with_dead > 0; i++)
		if (add_dead(c, dead, ids[i], Max(DEAD_LETTERS / with_dead, 20)))
			c->dead_capped = lappend_int(c->dead_capped, ids[i]);
	store_close(dead);
	add_live(c);
	c->sampled = !store_recent_visit(GetActiveSnapshot(), c->queue_id, c->since, c->max_pages,
									 add_finished, c);
}

/* Compares the rows of the result to which two jobs belong. */
static int
compare_keys(const Ended *a, const Ended *b)
{
	if (a->queue_id != b->queue_id)
		return a->queue_id < b->queue_id ? -1 : 1;
	return a->key && b->key ? strcmp(a->key, b->key) : (a->key != NULL) - (b->key != NULL);
}

/* Within a row, the completed jobs come first, the quickest of them first. */
static int
compare_jobs(const void *x, const void *y)
{
	const Ended *a = x;
	const Ended *b = y;
	int result = compare_keys(a, b);

	if (result == 0)
		result = b->completed - a->completed;
	return result != 0 ? result : (a->run > b->run) - (a->run < b->run);
}

/* Returns the run time that this part of n sorted jobs does not exceed. */
static Datum
percentile(const Ended *jobs, int n, double part)
{
	double total = 0;
	double below = 0;

	for (int i = 0; i < n; i++)
		total += jobs[i].weight;
	for (int i = 0; i < n; i++)
	{
		below += jobs[i].weight;
		if (below >= total * part)
			return Float8GetDatum(jobs[i].run);
	}
	return Float8GetDatum(0);
}

/* Sets the columns for the trend and the slowdown of n completed jobs, sorted by run time. */
static void
put_trend(const Ended *jobs, int n, Datum *values, bool *nulls)
{
	JobRun *runs = palloc(n * sizeof(JobRun));
	double medians[TREND_STEPS];
	Datum elements[TREND_STEPS];
	bool empty[TREND_STEPS];
	int total[TREND_STEPS] = {0};
	int seen[TREND_STEPS] = {0};
	int length = TREND_STEPS;
	int lower = 1;
	Slowdown slowdown = {0};

	for (int i = 0; i < TREND_STEPS; i++)
		medians[i] = -1;
	for (int i = 0; i < n; i++)
	{
		total[jobs[i].step]++;
		runs[i] = (JobRun){jobs[i].started, jobs[i].run, jobs[i].step};
	}
	for (int i = 0; i < n; i++)
		if (++seen[jobs[i].step] == (total[jobs[i].step] + 1) / 2)
			medians[jobs[i].step] = jobs[i].run;
	for (int i = 0; i < TREND_STEPS; i++)
	{
		elements[i] = Float8GetDatum(medians[i]);
		empty[i] = total[i] == 0;
	}
	values[STATS_RUN_TREND] =
		PointerGetDatum(construct_md_array(elements, empty, 1, &length, &lower, FLOAT8OID,
										   sizeof(float8), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	if (!slowdown_find(medians, runs, n, &slowdown))
		for (int column = STATS_RUN_BEFORE; column <= STATS_FIRST_SLOW_AT; column++)
			nulls[column] = true;
	values[STATS_RUN_BEFORE] = Float8GetDatum(slowdown.before);
	values[STATS_RUN_AFTER] = Float8GetDatum(slowdown.after);
	values[STATS_LAST_FAST_AT] = TimestampTzGetDatum(slowdown.earliest);
	values[STATS_FIRST_SLOW_AT] = TimestampTzGetDatum(slowdown.latest);
	pfree(runs);
}

static void
tally_add(Tally *tally, const Ended *job, int n)
{
	tally->seen += n;
	tally->estimate += n * job->weight;
	if (n > 0 && job->page > 0)
		tally->pages = bms_add_member(tally->pages, job->page);
}

/* Sets a count and its accuracy. capped means that rows were left out, rather than sampled. */
static void
put_tally(const Tally *tally, bool sampled, bool capped, Datum *count, Datum *accuracy)
{
	if (!capped && bms_num_members(tally->pages) >= MIN_SAMPLED_PAGES)
	{
		*count = Int64GetDatum((int64) rint(tally->estimate));
		*accuracy = CStringGetTextDatum("about");
	}
	else
	{
		*count = Int64GetDatum(tally->seen);
		*accuracy = CStringGetTextDatum(sampled || capped ? "at_least" : "exact");
	}
}

/* Adds the row for n sorted jobs with the same queue and key, if the user may read the queue. */
static void
put_row(ReturnSetInfo *rsinfo, const Collection *c, const Ended *jobs, int n)
{
	QueueInfo *queue = queue_by_id(jobs->queue_id);
	Datum values[NUM_STATS_COLUMNS];
	bool nulls[NUM_STATS_COLUMNS] = {false};
	Tally completed = {0};
	Tally failed = {0};
	Tally dead = {0};
	double cost = 0;
	double run = 0;
	bool dead_capped = list_member_int(c->dead_capped, jobs->queue_id);
	int runs = 0; /* the first jobs, which have completed */

	if (queue == NULL || !privileges_has(queue, PRIVILEGES_READ))
		return;
	for (int i = 0; i < n; i++)
	{
		runs += jobs[i].completed;
		tally_add(&completed, &jobs[i], jobs[i].completed);
		tally_add(&failed, &jobs[i], jobs[i].failures);
		tally_add(&dead, &jobs[i], jobs[i].dead);
		cost += jobs[i].cost * jobs[i].weight;
		run += jobs[i].run * jobs[i].weight;
	}
	values[STATS_QUEUE] = CStringGetTextDatum(queue->name);
	values[STATS_KEY] = CStringGetTextDatum(jobs->key ? jobs->key : "");
	nulls[STATS_KEY] = jobs->key == NULL;
	put_tally(&completed, c->sampled, false, &values[STATS_COMPLETED], &values[STATS_COMPLETED_IS]);
	put_tally(&failed, c->sampled, dead_capped || c->live_capped, &values[STATS_FAILED],
			  &values[STATS_FAILED_IS]);
	put_tally(&dead, false, dead_capped, &values[STATS_DEAD], &values[STATS_DEAD_IS]);
	values[STATS_COST] = Float8GetDatum(rint(cost));
	values[STATS_RUN_SECONDS] = Float8GetDatum(run);
	values[STATS_RUN_P50] = percentile(jobs, runs, 0.5);
	values[STATS_RUN_P95] = percentile(jobs, runs, 0.95);
	nulls[STATS_RUN_P50] = nulls[STATS_RUN_P95] = runs == 0;
	put_trend(jobs, runs, values, nulls);
	values[STATS_SAMPLED] = Int64GetDatum(n);
	values[STATS_EXACT] = BoolGetDatum(!c->sampled);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/* Returns what the argument per names. Raises 22004 or 22023 if it names nothing. */
static const Dimension *
dimension_arg(FunctionCallInfo fcinfo, int argno)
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
 * _job_stats(queue, per, period, max_pages): returns a row for each name, group or worker whose
 * jobs have completed, died or failed in the period. A null queue means all readable queues.
 *
 * Errors: 42501, 42704 queue; 22004, 22023 bad argument.
 */
Datum
jobq_job_stats(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Collection c = {.block = InvalidBlockNumber};
	int first = 0;

	(void) call_check("_job_stats", CALL_READS);
	if (!PG_ARGISNULL(0))
		c.queue_id = privileges_queue_arg(fcinfo, 0, PRIVILEGES_READ)->id;
	c.per = dimension_arg(fcinfo, 1);
	arg_not_null(fcinfo, 2, "period");
	c.period = arg_interval(fcinfo, 2, "period", 0, USECS_PER_SEC, JOBQ_MAX_DELAY_USECS);
	c.max_pages = arg_int32_range(fcinfo, 3, "max_pages", HISTORY_PAGES, 1, MAX_HISTORY_PAGES);
	c.since = clock_now() - c.period;
	result_begin(fcinfo);
	if (rsinfo->setDesc->natts != NUM_STATS_COLUMNS)
		elog(ERROR, "_job_stats() must return %d columns", NUM_STATS_COLUMNS);
	collect(&c);
	qsort(c.jobs, c.n, sizeof(Ended), compare_jobs);
	for (int i = 1; i <= c.n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (i < c.n && compare_keys(&c.jobs[first], &c.jobs[i]) == 0)
			continue;
		put_row(rsinfo, &c, &c.jobs[first], i - first);
		first = i;
	}
	return (Datum) 0;
}
