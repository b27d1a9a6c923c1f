/*-------------------------------------------------------------------------
 *
 * metrics.c
 *		Metrics for monitoring systems, as text and as rows.
 *
 * Two lists below define all metrics. jobq.metrics() writes them in the text format of Prometheus.
 * queue_metrics() and database_metrics() return the same values as columns, for exporters that run
 * queries.
 *
 * The values come from shared memory, from the first ticket of each queue and priority, from the
 * oldest leases, and from the server's list of transactions. So the cost does not depend on the
 * waiting jobs. But if the counters of a queue are not exact, its jobs are counted in the tables:
 * soon after a start of the server, on a standby, and if the queue has no slot.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/guc.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "monitoring/queue_stats.h"
#include "shmem/executor_slots.h"

PG_FUNCTION_INFO_V1(jobq_metrics);
PG_FUNCTION_INFO_V1(jobq_queue_metrics);
PG_FUNCTION_INFO_V1(jobq_database_metrics);
PG_FUNCTION_INFO_V1(jobq_queue_rates);

typedef enum MetricType
{
	METRIC_GAUGE,
	METRIC_COUNTER,
	METRIC_HISTOGRAM
} MetricType;

typedef struct Metric
{
	const char *name; /* without the prefix "jobq_" or "jobq_queue_" */
	MetricType type;
	const char *help;
} Metric;

/* In the order of the columns of database_metrics(). */
enum
{
	DB_ENABLED,
	DB_ADOPTED,
	DB_STOPPED,
	DB_SCHEDULER,
	DB_EXECUTORS,
	DB_EXECUTORS_FREE,
	DB_EXECUTORS_MAX,
	DB_QUEUES,
	DB_HORIZON_SECONDS,
	DB_HORIZON_TRANSACTIONS,
	DB_MULTIXACTS,
	DB_MULTIXACT_AGE,
	DB_TOTALS_START,
	DB_SCHEDULES_BEHIND,
	NUM_DB_METRICS
};

static const Metric db_metrics[NUM_DB_METRICS] = {
	[DB_ENABLED] =
		{"enabled", METRIC_GAUGE,
		 "1 if jobs can start on this server: jobq.enabled is on and it is not a standby."},
	[DB_ADOPTED] = {"adopted", METRIC_GAUGE,
					"0 if this database is a copy that was not adopted, so its jobs do not run."},
	[DB_STOPPED] = {"handlers_stopped", METRIC_GAUGE,
					"1 if stop_handlers() has stopped the handlers."},
	[DB_SCHEDULER] =
		{"scheduler_running", METRIC_GAUGE,
		 "1 if the scheduler of this database runs. It exits when it has nothing to do."},
	[DB_EXECUTORS] = {"executors", METRIC_GAUGE, "Processes that run handlers of this database."},
	[DB_EXECUTORS_FREE] = {"executors_free", METRIC_GAUGE,
						   "Executors that the server can still start."},
	[DB_EXECUTORS_MAX] = {"executors_max", METRIC_GAUGE,
						  "The setting jobq.max_executors, which limits the whole server."},
	[DB_QUEUES] = {"queues", METRIC_GAUGE, "Queues of this database."},
	[DB_HORIZON_SECONDS] =
		{"horizon_age_seconds", METRIC_GAUGE,
		 "Age of the oldest transaction that prevents the removal of dead rows."},
	[DB_HORIZON_TRANSACTIONS] =
		{"horizon_age_transactions", METRIC_GAUGE,
		 "Transactions since the oldest transaction or slot that keeps dead rows."},
	[DB_MULTIXACTS] = {"multixacts_total", METRIC_COUNTER,
					   "MultiXacts used by transactions that locked a row at the same time."},
	[DB_MULTIXACT_AGE] =
		{"multixact_age", METRIC_GAUGE,
		 "MultiXacts of the server since the oldest one that this database keeps."},
	[DB_TOTALS_START] = {"totals_start_time_seconds", METRIC_GAUGE,
						 "Unix time at which all totals began at 0."},
	[DB_SCHEDULES_BEHIND] =
		{"schedules_behind", METRIC_GAUGE,
		 "Schedules that are broken or overdue, or have failed, missed or skipped a run."},
};

/* In the order of the columns of outbox_metrics(). */
static const Metric outbox_metrics[] = {
	{"outboxes", METRIC_GAUGE, "Other databases whose jobs this one receives."},
	{"outboxes_connected", METRIC_GAUGE, "Those of them that are connected now."},
	{"outbox_refused", METRIC_GAUGE, "Jobs of other databases that wait for retry_outbox()."},
};

/* In the order of the columns of queue_metrics(), histograms last. */
enum
{
	QUEUE_PAUSED,
	QUEUE_COOL_DOWN,
	QUEUE_EXACT,
	QUEUE_READY,
	QUEUE_DELAYED,
	QUEUE_SUSPENDED,
	QUEUE_PENDING,
	QUEUE_ACTIVE,
	QUEUE_DEAD,
	QUEUE_SUSPECTS,
	QUEUE_OLDEST_READY,
	QUEUE_OLDEST_ACTIVE,
	QUEUE_GROUPS_READY,
	QUEUE_GROUPS_WAITING,
	QUEUE_GROUPS_LEASED,
	QUEUE_GROUPS_MIGRATING,
	QUEUE_GROUPS_BLOCKED,
	QUEUE_WAITERS,
	QUEUE_EXECUTORS,
	QUEUE_DEAD_ALERT,
	QUEUE_CURSOR_DISTANCE,
	QUEUE_CURSOR_INTERVALS,
	QUEUE_ENQUEUED,
	QUEUE_COMPLETED,
	QUEUE_FAILED,
	QUEUE_RETRIED,
	QUEUE_DIED,
	QUEUE_CANCELLED,
	QUEUE_EXPIRED,
	QUEUE_EXPIRED_LEASES,
	QUEUE_CRASHES,
	QUEUE_CLAIMS,
	QUEUE_CLAIM_BUFFERS,
	NUM_QUEUE_VALUES,
	QUEUE_WAIT = NUM_QUEUE_VALUES,
	QUEUE_RUN,
	NUM_QUEUE_METRICS
};

static const Metric queue_metrics[NUM_QUEUE_METRICS] = {
	[QUEUE_PAUSED] = {"paused", METRIC_GAUGE, "1 if the queue is paused."},
	[QUEUE_COOL_DOWN] = {"cool_down_seconds", METRIC_GAUGE,
						 "How much longer cool_down() lets no job of the queue start."},
	[QUEUE_EXACT] =
		{"exact", METRIC_GAUGE,
		 "1 if the counters are exact; 0 soon after a restart, while queries count the jobs."},
	[QUEUE_READY] = {"ready", METRIC_GAUGE,
					 "Jobs that are ready, including the backlogs of groups."},
	[QUEUE_DELAYED] = {"delayed", METRIC_GAUGE,
					   "Jobs that wait for their start time or for a retry."},
	[QUEUE_SUSPENDED] = {"suspended", METRIC_GAUGE,
						 "Jobs that have started and wait for a signal or for their children."},
	[QUEUE_PENDING] = {"pending", METRIC_GAUGE, "Jobs that wait for other jobs, and open batches."},
	[QUEUE_ACTIVE] = {"active", METRIC_GAUGE, "Jobs that a worker has taken."},
	[QUEUE_DEAD] = {"dead", METRIC_GAUGE, "Dead letters."},
	[QUEUE_SUSPECTS] =
		{"suspects", METRIC_GAUGE,
		 "Ready jobs that have crashed repeatedly, and wait for a worker with room for them."},
	[QUEUE_OLDEST_READY] =
		{"oldest_ready_age_seconds", METRIC_GAUGE,
		 "How long the oldest ready job has waited for a worker; 0 if none is ready."},
	[QUEUE_OLDEST_ACTIVE] =
		{"oldest_active_age_seconds", METRIC_GAUGE,
		 "How long the oldest active job has been running; 0 if none is active."},
	[QUEUE_GROUPS_READY] = {"groups_ready", METRIC_GAUGE,
							"Groups whose next job is ready for a worker."},
	[QUEUE_GROUPS_WAITING] = {"groups_waiting", METRIC_GAUGE,
							  "Groups that wait for a retry, a delay or their rate limit."},
	[QUEUE_GROUPS_LEASED] = {"groups_leased", METRIC_GAUGE, "Groups that are leased to a worker."},
	[QUEUE_GROUPS_MIGRATING] = {"groups_migrating", METRIC_GAUGE,
								"Groups that their worker must give up."},
	[QUEUE_GROUPS_BLOCKED] = {"groups_blocked", METRIC_GAUGE,
							  "Groups that are paused or blocked by a dead job."},
	[QUEUE_WAITERS] = {"waiters", METRIC_GAUGE, "Sessions that wait for a job."},
	[QUEUE_EXECUTORS] = {"executors", METRIC_GAUGE, "Executors that run jobs of the queue."},
	[QUEUE_DEAD_ALERT] = {"dead_alert", METRIC_GAUGE,
						  "1 if the queue has too many dead letters, according to alert_dead."},
	[QUEUE_CURSOR_DISTANCE] =
		{"cursor_distance", METRIC_GAUGE,
		 "Sequence numbers between the start of a claim's scan and its first ticket."},
	[QUEUE_CURSOR_INTERVALS] = {"cursor_intervals", METRIC_GAUGE,
								"Open intervals that claims scan before that."},
	[QUEUE_ENQUEUED] = {"enqueued_total", METRIC_COUNTER, "Jobs enqueued."},
	[QUEUE_COMPLETED] = {"completed_total", METRIC_COUNTER, "Jobs completed."},
	[QUEUE_FAILED] = {"failed_total", METRIC_COUNTER, "Failed attempts, including expired leases."},
	[QUEUE_RETRIED] = {"retried_total", METRIC_COUNTER,
					   "Failed attempts after which the job runs again."},
	[QUEUE_DIED] = {"dead_total", METRIC_COUNTER, "Jobs that became dead letters."},
	[QUEUE_CANCELLED] = {"cancelled_total", METRIC_COUNTER, "Jobs cancelled."},
	[QUEUE_EXPIRED] = {"expired_total", METRIC_COUNTER,
					   "Jobs that expired because they waited longer than their time to live."},
	[QUEUE_EXPIRED_LEASES] = {"expired_leases_total", METRIC_COUNTER,
							  "Leases that expired before their jobs ended."},
	[QUEUE_CRASHES] = {"crashes_total", METRIC_COUNTER,
					   "Jobs that a worker has lost without a result."},
	[QUEUE_CLAIMS] = {"claims_total", METRIC_COUNTER,
					  "Searches for jobs by dequeue, including those that found none."},
	[QUEUE_CLAIM_BUFFERS] = {"claim_buffers_total", METRIC_COUNTER,
							 "Pages that these searches read, from cache or disk."},
	[QUEUE_WAIT] = {"wait_seconds", METRIC_HISTOGRAM,
					"Time from when a job could start to its first start."},
	[QUEUE_RUN] = {"run_seconds", METRIC_HISTOGRAM,
				   "Time from the start of the last attempt to the completion of the job."},
};

/* Columns of a histogram in queue_metrics(): bounds, cumulative counts, sum, count. */
#define HISTOGRAM_COLUMNS 4
#define QUEUE_COLUMNS (1 + NUM_QUEUE_VALUES + NUM_TIMES * HISTOGRAM_COLUMNS)

#define RATE_COLUMNS 11

static double
seconds(int64 usecs)
{
	return (double) usecs / USECS_PER_SEC;
}

/* Returns the upper bound of a bucket in seconds. The last bucket has none. */
static double
bucket_bound(int bucket)
{
	return (double) (INT64CONST(1) << (2 * bucket)) / 1000;
}

/*
 * Finds the age of the oldest transaction that keeps vacuum from removing dead rows of this
 * database, and that of its oldest MultiXact. Also finds out whether stop_handlers() has stopped
 * the handlers, and counts the schedules that are behind.
 *
 * A replication slot can keep dead rows, too. It has a transaction id, but no time.
 */
static void
read_horizon(double *values)
{
	static SpiStatement statement = {
		.sql = "SELECT greatest(extract(epoch FROM clock_timestamp() - min(h.since)), 0)::float8,"
			   " max(h.age)::float8,"
			   " EXISTS (SELECT FROM jobq.handlers_stopped),"
			   " (SELECT mxid_age(datminmxid) FROM pg_database WHERE oid = $1),"
			   " (SELECT count(*) FROM jobq.schedule_problem) FROM ("
			   " SELECT a.xact_start AS since,"
			   " greatest(age(a.backend_xmin), age(a.backend_xid)) AS age"
			   " FROM pg_stat_get_activity(NULL) a"
			   " WHERE a.pid <> pg_backend_pid()"
			   " AND (a.datid = $1 OR a.datid IS NULL)"
			   " AND (a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL)"
			   " UNION ALL SELECT p.prepared, age(p.transaction)"
			   " FROM pg_prepared_xact() p WHERE p.dbid = $1"
			   " UNION ALL SELECT NULL, age(s.xmin)"
			   " FROM pg_get_replication_slots() s WHERE s.xmin IS NOT NULL) h",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {OIDOID}};
	Datum db_oid = ObjectIdGetDatum(MyDatabaseId);
	SpiScope scope;
	bool isnull;
	Datum datum;

	spi_begin(&scope);
	(void) spi_run(&statement, &db_oid, NULL);
	datum = spi_value(0, 1, &isnull);
	values[DB_HORIZON_SECONDS] = isnull ? 0 : DatumGetFloat8(datum);
	datum = spi_value(0, 2, &isnull);
	values[DB_HORIZON_TRANSACTIONS] = isnull ? 0 : DatumGetFloat8(datum);
	values[DB_STOPPED] = DatumGetBool(spi_value(0, 3, &isnull));
	values[DB_MULTIXACT_AGE] = DatumGetInt32(spi_value(0, 4, &isnull));
	values[DB_SCHEDULES_BEHIND] = (double) DatumGetInt64(spi_value(0, 5, &isnull));
	spi_end(&scope);
}

static void
database_values(DbSlot *db, int queues, double *values)
{
	ExecutorSlotCount pool = executor_slot_count(MyDatabaseId);

	read_horizon(values);
	values[DB_ENABLED] = jobq_enabled && !RecoveryInProgress();
	values[DB_ADOPTED] = installation_is_adopted();
	values[DB_SCHEDULER] = db->scheduler_latch != NULL;
	values[DB_EXECUTORS] = pool.ours;
	values[DB_EXECUTORS_FREE] = jobq_shared->worker_slots_full ? 0 : pool.free;
	values[DB_EXECUTORS_MAX] = jobq_max_executors;
	values[DB_QUEUES] = queues;
	values[DB_MULTIXACTS] = (double) pg_atomic_read_u64(&db->multixacts);
	values[DB_TOTALS_START] = (double) timestamptz_to_time_t(db->totals_since);
}

/*
 * Returns a gauge, or 0 if it is negative. This can happen for a moment, because transactions
 * change the counters one after the other.
 */
static double
level(int64 count)
{
	return (double) Max(count, 0);
}

static void
queue_values(const QueueStats *stats, TimestampTz now, double *values)
{
	const int64 *c = stats->counts;
	int64 owned = c[COUNT_GROUPS_READY] + c[COUNT_GROUPS_LEASED] + c[COUNT_GROUPS_BLOCKED];

	values[QUEUE_PAUSED] = stats->queue->paused;
	values[QUEUE_COOL_DOWN] = seconds(Max(stats->queue->cool_down_until, now) - now);
	values[QUEUE_EXACT] = stats->exact;
	values[QUEUE_READY] = level(c[COUNT_READY]);
	values[QUEUE_DELAYED] = level(c[COUNT_DELAYED]);
	values[QUEUE_SUSPENDED] = level(c[COUNT_SUSPENDED]);
	values[QUEUE_PENDING] = level(c[COUNT_PENDING]);
	values[QUEUE_ACTIVE] = level(c[COUNT_ACTIVE]);
	values[QUEUE_DEAD] = level(c[COUNT_DEAD]);
	values[QUEUE_SUSPECTS] = level(c[COUNT_SUSPECTS]);
	values[QUEUE_OLDEST_READY] =
		TIMESTAMP_IS_NOEND(stats->oldest_ready) ? 0 : seconds(Max(now - stats->oldest_ready, 0));
	values[QUEUE_OLDEST_ACTIVE] =
		stats->oldest_lease ? seconds(Max(now - stats->oldest_lease->started, 0)) : 0;
	values[QUEUE_GROUPS_READY] = level(c[COUNT_GROUPS_READY]);
	values[QUEUE_GROUPS_WAITING] = level(c[COUNT_GROUPS] - owned);
	values[QUEUE_GROUPS_LEASED] = level(c[COUNT_GROUPS_LEASED] - c[COUNT_GROUPS_MIGRATING]);
	values[QUEUE_GROUPS_MIGRATING] = level(c[COUNT_GROUPS_MIGRATING]);
	values[QUEUE_GROUPS_BLOCKED] = level(c[COUNT_GROUPS_BLOCKED]);
	values[QUEUE_WAITERS] = stats->queue->slot ? queue_waits_count(&stats->queue->slot->waits) : 0;
	values[QUEUE_EXECUTORS] = executor_slot_executing(MyDatabaseId, stats->queue->id);
	values[QUEUE_DEAD_ALERT] = stats->alerted;
	values[QUEUE_CURSOR_DISTANCE] = (double) stats->cursor_distance;
	values[QUEUE_CURSOR_INTERVALS] = stats->cursor_intervals;
	values[QUEUE_ENQUEUED] = (double) c[TOTAL_ENQUEUED];
	values[QUEUE_COMPLETED] = (double) c[TOTAL_COMPLETED];
	values[QUEUE_FAILED] = (double) c[TOTAL_FAILED];
	values[QUEUE_RETRIED] = (double) c[TOTAL_RETRIED];
	values[QUEUE_DIED] = (double) c[TOTAL_DEAD];
	values[QUEUE_CANCELLED] = (double) c[TOTAL_CANCELLED];
	values[QUEUE_EXPIRED] = (double) c[TOTAL_EXPIRED];
	values[QUEUE_EXPIRED_LEASES] = (double) c[TOTAL_EXPIRED_LEASES];
	values[QUEUE_CRASHES] = (double) c[TOTAL_CRASHES];
	values[QUEUE_CLAIMS] = (double) stats->claims;
	values[QUEUE_CLAIM_BUFFERS] = (double) stats->claim_buffers;
}

static void
append_help(StringInfo buf, const char *prefix, const Metric *metric)
{
	static const char *const types[] = {"gauge", "counter", "histogram"};

	appendStringInfo(buf, "# HELP %s%s %s\n# TYPE %s%s %s\n", prefix, metric->name, metric->help,
					 prefix, metric->name, types[metric->type]);
}

static void
append_number(StringInfo buf, double value)
{
	if (value == (double) (int64) value)
		appendStringInfo(buf, INT64_FORMAT "\n", (int64) value);
	else
		appendStringInfo(buf, "%.6f\n", value);
}

/* Returns the name of a queue as the value of a label, with escapes. */
static char *
escape_label(const char *name)
{
	StringInfoData buf;

	initStringInfo(&buf);
	for (; *name; name++)
	{
		if (*name == '\n')
			appendStringInfoString(&buf, "\\n");
		else
		{
			if (*name == '\\' || *name == '"')
				appendStringInfoChar(&buf, '\\');
			appendStringInfoChar(&buf, *name);
		}
	}
	return buf.data;
}

static void
append_histogram(StringInfo buf, const char *name, const char *label, const TimeHistogram *h)
{
	int64 count = 0;

	for (int i = 0; i < METRIC_BUCKETS - 1; i++)
	{
		count += histogram_metric_bucket(h, i);
		appendStringInfo(buf, "jobq_queue_%s_bucket{queue=\"%s\",le=\"%.3f\"} " INT64_FORMAT "\n",
						 name, label, bucket_bound(i), count);
	}
	count = h->count;
	appendStringInfo(buf, "jobq_queue_%s_bucket{queue=\"%s\",le=\"+Inf\"} " INT64_FORMAT "\n", name,
					 label, count);
	appendStringInfo(buf, "jobq_queue_%s_sum{queue=\"%s\"} %.6f\n", name, label, seconds(h->sum));
	appendStringInfo(buf, "jobq_queue_%s_count{queue=\"%s\"} " INT64_FORMAT "\n", name, label,
					 count);
}

/* Adds the metrics of outbox_metrics(). */
static void
append_outboxes(StringInfo buf)
{
	static SpiStatement statement = {.sql = "SELECT * FROM jobq.outbox_metrics()",
									 .result = SPI_OK_SELECT};
	double values[lengthof(outbox_metrics)];
	SpiScope scope;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&statement, NULL, NULL);
	for (int m = 0; m < lengthof(outbox_metrics); m++)
		values[m] = DatumGetFloat8(spi_value(0, m + 1, &isnull));
	spi_end(&scope);
	for (int m = 0; m < lengthof(outbox_metrics); m++)
	{
		append_help(buf, "jobq_", &outbox_metrics[m]);
		appendStringInfo(buf, "jobq_%s ", outbox_metrics[m].name);
		append_number(buf, values[m]);
	}
}

/*
 * metrics(): returns all metrics of this database in the text format of Prometheus. The metrics
 * have the order of the lists above, and the queues are in the order of their creation.
 */
Datum
jobq_metrics(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("metrics", CALL_READS);
	TimestampTz now = clock_now();
	double values[NUM_DB_METRICS];
	double(*queues)[NUM_QUEUE_VALUES];
	char **labels;
	QueueStats *stats;
	StringInfoData buf;
	int n;

	stats = queue_stats_collect(db, DT_NOBEGIN, &n);
	oldest_job_find(stats, n, DT_NOBEGIN);
	oldest_lease_find(stats, n);
	labels = palloc(Max(n, 1) * sizeof(char *));
	queues = palloc(Max(n, 1) * sizeof(*queues));
	for (int i = 0; i < n; i++)
	{
		labels[i] = escape_label(stats[i].queue->name);
		queue_values(&stats[i], now, queues[i]);
	}
	database_values(db, n, values);

	initStringInfo(&buf);
	for (int m = 0; m < NUM_DB_METRICS; m++)
	{
		append_help(&buf, "jobq_", &db_metrics[m]);
		appendStringInfo(&buf, "jobq_%s ", db_metrics[m].name);
		append_number(&buf, values[m]);
	}
	append_outboxes(&buf);
	for (int m = 0; m < NUM_QUEUE_METRICS; m++)
	{
		append_help(&buf, "jobq_queue_", &queue_metrics[m]);
		for (int i = 0; i < n; i++)
		{
			CHECK_FOR_INTERRUPTS();
			if (m >= NUM_QUEUE_VALUES)
			{
				append_histogram(&buf, queue_metrics[m].name, labels[i],
								 &stats[i].times[m - NUM_QUEUE_VALUES]);
				continue;
			}
			appendStringInfo(&buf, "jobq_queue_%s{queue=\"%s\"} ", queue_metrics[m].name,
							 labels[i]);
			append_number(&buf, queues[i][m]);
		}
	}
	PG_RETURN_TEXT_P(cstring_to_text_with_len(buf.data, buf.len));
}

/* Sets the four columns of a histogram. */
static void
put_histogram(Datum *values, const TimeHistogram *h)
{
	Datum bounds[METRIC_BUCKETS - 1];
	Datum counts[METRIC_BUCKETS - 1];
	int64 count = 0;

	for (int i = 0; i < METRIC_BUCKETS - 1; i++)
	{
		count += histogram_metric_bucket(h, i);
		bounds[i] = Float8GetDatum(bucket_bound(i));
		counts[i] = Int64GetDatum(count);
	}
	values[0] = PointerGetDatum(construct_array(bounds, lengthof(bounds), FLOAT8OID, sizeof(float8),
												FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	values[1] = PointerGetDatum(construct_array(counts, lengthof(counts), INT8OID, sizeof(int64),
												FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	values[2] = Float8GetDatum(seconds(h->sum));
	values[3] = Int64GetDatum(h->count);
}

/* queue_metrics(): returns a row for each queue, with its name and its metrics as columns. */
Datum
jobq_queue_metrics(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("queue_metrics", CALL_READS);
	TimestampTz now = clock_now();
	QueueStats *stats;
	int n;

	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != QUEUE_COLUMNS)
		elog(ERROR, "queue_metrics() must return %d columns", QUEUE_COLUMNS);
	stats = queue_stats_collect(db, DT_NOBEGIN, &n);
	oldest_job_find(stats, n, DT_NOBEGIN);
	oldest_lease_find(stats, n);
	for (int i = 0; i < n; i++)
	{
		double numbers[NUM_QUEUE_VALUES];
		Datum values[QUEUE_COLUMNS];
		bool nulls[QUEUE_COLUMNS] = {false};

		CHECK_FOR_INTERRUPTS();
		queue_values(&stats[i], now, numbers);
		values[0] = CStringGetTextDatum(stats[i].queue->name);
		for (int m = 0; m < NUM_QUEUE_VALUES; m++)
			values[1 + m] = Float8GetDatum(numbers[m]);
		for (int t = 0; t < NUM_TIMES; t++)
			put_histogram(&values[1 + NUM_QUEUE_VALUES + t * HISTOGRAM_COLUMNS],
						  &stats[i].times[t]);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}

/* database_metrics(): returns one row with the metrics of the database as columns. */
Datum
jobq_database_metrics(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("database_metrics", CALL_READS);
	double numbers[NUM_DB_METRICS];
	Datum values[NUM_DB_METRICS];
	bool nulls[NUM_DB_METRICS] = {false};
	TupleDesc desc;
	int n;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE ||
		desc->natts != NUM_DB_METRICS)
		elog(ERROR, "database_metrics() must return %d columns", NUM_DB_METRICS);
	(void) queue_stats_collect(db, DT_NOBEGIN, &n);
	database_values(db, n, numbers);
	for (int m = 0; m < NUM_DB_METRICS; m++)
		values[m] = Float8GetDatum(numbers[m]);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls)));
}

/*
 * queue_rates(): returns a row for each queue that shows how fast its totals have grown per second
 * since an earlier call in any session. The column seconds shows how long ago that call was: at
 * least half a second. All columns but the name are null if there was none. The last two are the
 * average times that the jobs since then have waited and run.
 */
Datum
jobq_queue_rates(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("queue_rates", CALL_READS);
	TimestampTz now = clock_now();
	QueueStats *stats;
	int n;

	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != RATE_COLUMNS)
		elog(ERROR, "queue_rates() must return %d columns", RATE_COLUMNS);
	stats = queue_stats_collect(db, now, &n);
	for (int i = 0; i < n; i++)
	{
		const TotalsSample *sample = &stats[i].sample;
		Datum values[RATE_COLUMNS];
		bool nulls[RATE_COLUMNS];
		double passed = seconds(now - sample->at);

		memset(nulls, sample->at == 0, sizeof(nulls));
		nulls[0] = false;
		values[0] = CStringGetTextDatum(stats[i].queue->name);
		values[1] = Float8GetDatum(passed);
		for (int c = TOTAL_ENQUEUED; c <= TOTAL_EXPIRED_LEASES; c++)
			values[2 + c - TOTAL_ENQUEUED] = Float8GetDatum(
				(double) (stats[i].counts[c] - sample->totals[c - NUM_GAUGES]) / passed);
		for (int t = 0; t < NUM_TIMES; t++)
		{
			const TimeHistogram *h = &stats[i].times[t];
			int64 jobs = h->count - sample->time_counts[t];

			nulls[RATE_COLUMNS - NUM_TIMES + t] |= jobs == 0;
			values[RATE_COLUMNS - NUM_TIMES + t] =
				Float8GetDatum(jobs == 0 ? 0 : seconds(h->sum - sample->time_sums[t]) / jobs);
		}
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
