/*-------------------------------------------------------------------------
 *
 * metrics.c
 *		Export metrics for monitoring systems.
 *
 * Each metric has a MetricDef, whose help text also appears in the manual. jobq.metrics() returns
 * them in the Prometheus text format, and metric_values() returns the same values as rows.
 *
 * The values come from shared memory, the first ticket at each priority in each queue, the oldest
 * leases, problems(), and the server's list of running transactions, so the cost is independent of
 * the backlog size. The exception is that we have to count rows when a queue's shared counters are
 * inexact: shortly after server start, on a standby, or if the queue has no slot.
 *
 * Every scheduled SQL command has its own queue, so there can be hundreds. Such a queue exports at
 * most five series: four queue metrics, and its most severe kind of problem.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <math.h>

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/float.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "monitoring/problems.h"
#include "monitoring/queue_stats.h"
#include "shmem/executor_slots.h"

PG_FUNCTION_INFO_V1(jobq_metrics);
PG_FUNCTION_INFO_V1(jobq_metric_values);

typedef enum MetricType
{
	METRIC_GAUGE,
	METRIC_COUNTER,
	METRIC_HISTOGRAM
} MetricType;

typedef struct MetricDef
{
	const char *name; /* without the "jobq_" or "jobq_queue_" prefix */
	MetricType type;
	const char *help;
} MetricDef;

/* Database-wide metrics. */
enum
{
	DB_ENABLED,
	DB_ADOPTED,
	DB_HANDLERS_STOPPED,
	DB_SCHEDULER_RUNNING,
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
	DB_OUTBOXES,
	DB_OUTBOXES_CONNECTED,
	DB_OUTBOX_REFUSED,
	NUM_DB_METRICS
};

static const MetricDef database_metrics[NUM_DB_METRICS] = {
	[DB_ENABLED] =
		{"enabled", METRIC_GAUGE,
		 "1 if jobs can start on this server: jobq.enabled is on and it is not a standby."},
	[DB_ADOPTED] = {"adopted", METRIC_GAUGE,
					"0 if this database is a copy that needs adopt() before jobs can run."},
	[DB_HANDLERS_STOPPED] = {"handlers_stopped", METRIC_GAUGE,
							 "1 if in-database handlers were stopped with stop_handlers()."},
	[DB_SCHEDULER_RUNNING] = {"scheduler_running", METRIC_GAUGE,
							  "1 if this database's scheduler is running. It exits when idle."},
	[DB_EXECUTORS] = {"executors", METRIC_GAUGE,
					  "Processes running in-database handlers in this database."},
	[DB_EXECUTORS_FREE] = {"executors_free", METRIC_GAUGE,
						   "Additional executor processes the server can start."},
	[DB_EXECUTORS_MAX] = {"executors_max", METRIC_GAUGE,
						  "Server-wide executor limit, jobq.max_executors."},
	[DB_QUEUES] = {"queues", METRIC_GAUGE, "Number of queues in this database."},
	[DB_HORIZON_SECONDS] =
		{"horizon_age_seconds", METRIC_GAUGE,
		 "Age of the oldest transaction holding back VACUUM, including prepared transactions."},
	[DB_HORIZON_TRANSACTIONS] =
		{"horizon_age_transactions", METRIC_GAUGE,
		 "How far VACUUM is held back, in transactions, including by replication slots and "
		 "standbys."},
	[DB_MULTIXACTS] =
		{"multixacts_total", METRIC_COUNTER,
		 "MultiXacts used by jobq: one per job or lease lock shared with another open "
		 "transaction, such as progress() during a transactional handler."},
	[DB_MULTIXACT_AGE] =
		{"multixact_age", METRIC_GAUGE,
		 "Age of this database's oldest MultiXact. At autovacuum_multixact_freeze_max_age, the "
		 "server vacuums all tables."},
	[DB_TOTALS_START] = {"totals_start_time_seconds", METRIC_GAUGE,
						 "Unix time when the counters were last reset."},
	[DB_SCHEDULES_BEHIND] =
		{"schedules_behind", METRIC_GAUGE,
		 "Schedules that are broken or overdue, or have a failed, missed or skipped run. See"
		 " problems() for details."},
	[DB_OUTBOXES] = {"outboxes", METRIC_GAUGE, "Outboxes this database receives jobs from."},
	[DB_OUTBOXES_CONNECTED] = {"outboxes_connected", METRIC_GAUGE, "Outboxes currently connected."},
	[DB_OUTBOX_REFUSED] = {"outbox_refused", METRIC_GAUGE,
						   "Rejected outbox jobs awaiting retry_outbox() or discard_outbox()."},
};

/* Per-queue metrics. Histograms must come last. */
enum
{
	QUEUE_PAUSED,
	QUEUE_COOL_DOWN,
	QUEUE_COUNTS_EXACT,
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
	QUEUE_DEAD_TOTAL,
	QUEUE_CANCELLED,
	QUEUE_EXPIRED,
	QUEUE_EXPIRED_LEASES,
	QUEUE_CRASHES,
	QUEUE_CLAIMS,
	QUEUE_CLAIM_BUFFERS,
	NUM_QUEUE_SCALARS,
	QUEUE_WAIT_SECONDS = NUM_QUEUE_SCALARS,
	QUEUE_RUN_SECONDS,
	NUM_QUEUE_METRICS
};

static const MetricDef queue_metrics[NUM_QUEUE_METRICS] = {
	[QUEUE_PAUSED] = {"paused", METRIC_GAUGE, "1 if the queue is paused."},
	[QUEUE_COOL_DOWN] = {"cool_down_seconds", METRIC_GAUGE,
						 "Time remaining in the queue's cool_down()."},
	[QUEUE_COUNTS_EXACT] =
		{"exact", METRIC_GAUGE,
		 "1 if job counts came from shared memory; 0 if table rows had to be counted, as happens "
		 "just after a restart."},
	[QUEUE_READY] =
		{"ready", METRIC_GAUGE,
		 "Ready jobs, including group backlogs. Excludes a group's first job if it is delayed or "
		 "suspended."},
	[QUEUE_DELAYED] = {"delayed", METRIC_GAUGE, "Jobs waiting for their start time or a retry."},
	[QUEUE_SUSPENDED] = {"suspended", METRIC_GAUGE,
						 "Started jobs waiting for a signal, a timer or other jobs."},
	[QUEUE_PENDING] = {"pending", METRIC_GAUGE, "Jobs waiting for dependencies, and open batches."},
	[QUEUE_ACTIVE] = {"active", METRIC_GAUGE, "Jobs leased to a worker."},
	[QUEUE_DEAD] = {"dead", METRIC_GAUGE, "Dead jobs currently retained."},
	[QUEUE_SUSPECTS] =
		{"suspects", METRIC_GAUGE,
		 "Ready jobs that have crashed repeatedly and are waiting for a worker that can accept a "
		 "suspected poison job."},
	[QUEUE_OLDEST_READY] =
		{"oldest_ready_age_seconds", METRIC_GAUGE,
		 "Queue latency: how long the oldest ready job has been waiting; 0 if none is ready."},
	[QUEUE_OLDEST_ACTIVE] =
		{"oldest_active_age_seconds", METRIC_GAUGE,
		 "How long the oldest active job has been running; 0 if none is active."},
	[QUEUE_GROUPS_READY] = {"groups_ready", METRIC_GAUGE,
							"Groups whose next job is ready for a worker."},
	[QUEUE_GROUPS_WAITING] = {"groups_waiting", METRIC_GAUGE,
							  "Groups waiting for a retry, delay or rate limit."},
	[QUEUE_GROUPS_LEASED] = {"groups_leased", METRIC_GAUGE, "Groups that are leased to a worker."},
	[QUEUE_GROUPS_MIGRATING] = {"groups_migrating", METRIC_GAUGE,
								"Leased groups being handed over by drain_worker()."},
	[QUEUE_GROUPS_BLOCKED] = {"groups_blocked", METRIC_GAUGE,
							  "Groups that are paused or blocked by a dead job."},
	[QUEUE_WAITERS] = {"waiters", METRIC_GAUGE, "Sessions waiting for a job."},
	[QUEUE_EXECUTORS] = {"executors", METRIC_GAUGE, "Executors running this queue's jobs."},
	[QUEUE_DEAD_ALERT] = {"dead_alert", METRIC_GAUGE,
						  "1 if dead jobs have reached the alert_dead threshold."},
	[QUEUE_CURSOR_DISTANCE] =
		{"cursor_distance", METRIC_GAUGE,
		 "Gap, in sequence numbers, between where a dequeue starts scanning and the first ready "
		 "job or group."},
	[QUEUE_CURSOR_INTERVALS] = {"cursor_intervals", METRIC_GAUGE,
								"Earlier index ranges that each dequeue must also scan."},
	[QUEUE_ENQUEUED] = {"enqueued_total", METRIC_COUNTER, "Jobs enqueued."},
	[QUEUE_COMPLETED] = {"completed_total", METRIC_COUNTER, "Jobs completed."},
	[QUEUE_FAILED] = {"failed_total", METRIC_COUNTER, "Failed attempts, including expired leases."},
	[QUEUE_RETRIED] = {"retried_total", METRIC_COUNTER, "Failed attempts that led to a retry."},
	[QUEUE_DEAD_TOTAL] = {"dead_total", METRIC_COUNTER, "Jobs marked dead."},
	[QUEUE_CANCELLED] = {"cancelled_total", METRIC_COUNTER, "Jobs cancelled."},
	[QUEUE_EXPIRED] = {"expired_total", METRIC_COUNTER,
					   "Jobs whose TTL expired while they were waiting."},
	[QUEUE_EXPIRED_LEASES] =
		{"expired_leases_total", METRIC_COUNTER,
		 "Leases that expired with unfinished jobs. Excludes timeouts if the worker was still "
		 "responsive."},
	[QUEUE_CRASHES] = {"crashes_total", METRIC_COUNTER,
					   "Times a worker lost a job without reporting an outcome."},
	[QUEUE_CLAIMS] = {"claims_total", METRIC_COUNTER,
					  "Dequeue scans, including those that found no job."},
	[QUEUE_CLAIM_BUFFERS] = {"claim_buffers_total", METRIC_COUNTER,
							 "Pages read by dequeue scans, from cache or disk."},
	[QUEUE_WAIT_SECONDS] =
		{"wait_seconds", METRIC_HISTOGRAM,
		 "Time from a job becoming available to its first start, or to its start after a snooze "
		 "or a wait."},
	[QUEUE_RUN_SECONDS] = {"run_seconds", METRIC_HISTOGRAM,
						   "Duration of each completed job's final attempt."},
};

/* The only queue metrics that a command queue exports. */
static const bool exported_for_commands[NUM_QUEUE_SCALARS] = {
	[QUEUE_OLDEST_READY] = true,
	[QUEUE_OLDEST_ACTIVE] = true,
	[QUEUE_COMPLETED] = true,
	[QUEUE_DEAD_TOTAL] = true,
};

static const MetricDef problems_metric = {
	"open_problems", METRIC_GAUGE,
	"Rows of problems(), by queue, kind and severity. The queue is empty if a problem has none."};

/* A sample's labels. Each is optional. */
typedef struct MetricLabels
{
	const char *queue;
	double bound; /* a histogram bucket's upper bound */
	const char *kind;
	const char *severity; /* set together with kind */
} MetricLabels;

/* Output destination. Exactly one of the fields is set. */
typedef struct MetricsOutput
{
	StringInfo text;
	ReturnSetInfo *rsinfo;
} MetricsOutput;

#define NUM_METRIC_COLUMNS 6 /* name, queue, le, value, kind, severity */

static double
usecs_to_seconds(int64 usecs)
{
	return (double) usecs / USECS_PER_SEC;
}

/* Return a histogram bucket's upper bound in seconds. Not valid for the final +Inf bucket. */
static double
bucket_upper_bound(int bucket)
{
	return (double) (INT64CONST(1) << (2 * bucket)) / 1000;
}

/*
 * Collect database metrics that require SQL queries: the age of the VACUUM horizon, the age of the
 * oldest MultiXact, whether stop_handlers() is in effect, and the number of schedules that are
 * behind.
 */
static void
query_database_metrics(double *values)
{
	static SpiStatement statement = {
		.sql = "SELECT greatest(extract(epoch FROM clock_timestamp() - min(h.since)), 0)::float8,"
			   " max(h.age)::float8,"
			   " EXISTS (SELECT FROM jobq_internal.handlers_stopped),"
			   " (SELECT mxid_age(datminmxid) FROM pg_database WHERE oid = $1)"
			   " FROM jobq_internal.horizon h",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {OIDOID}};
	static SpiStatement schedules_query = {
		.sql = "SELECT count(*) FROM (SELECT array_agg(id) FROM jobq_internal.queue) q (ids),"
			   " jobq_internal.schedule_problems(q.ids) WHERE kind <> 'paused'",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true};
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
	values[DB_HANDLERS_STOPPED] = DatumGetBool(spi_value(0, 3, &isnull));
	values[DB_MULTIXACT_AGE] = DatumGetInt32(spi_value(0, 4, &isnull));
	(void) spi_run(&schedules_query, NULL, NULL);
	values[DB_SCHEDULES_BEHIND] = (double) spi_int64(0, 1);
	spi_end(&scope);
}

/* Count outboxes, connected outboxes and rejected outbox jobs. */
static void
query_outbox_metrics(double *values)
{
	static SpiStatement statement = {
		.sql = "SELECT count(*), count(*) FILTER (WHERE connected),"
			   " (SELECT count(*) FROM jobq.outbox WHERE error IS NOT NULL)"
			   " FROM jobq_internal.outboxes()",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&statement, NULL, NULL);
	values[DB_OUTBOXES] = (double) DatumGetInt64(spi_value(0, 1, &isnull));
	values[DB_OUTBOXES_CONNECTED] = (double) DatumGetInt64(spi_value(0, 2, &isnull));
	values[DB_OUTBOX_REFUSED] = (double) DatumGetInt64(spi_value(0, 3, &isnull));
	spi_end(&scope);
}

static void
collect_database_metrics(DbSlot *db, int nqueues, double *values)
{
	ExecutorSlotCount pool = executor_slot_count(MyDatabaseId);

	query_database_metrics(values);
	query_outbox_metrics(values);
	values[DB_ENABLED] = jobq_enabled && !RecoveryInProgress();
	values[DB_ADOPTED] = installation_is_adopted();
	values[DB_SCHEDULER_RUNNING] = db->scheduler_latch != NULL;
	values[DB_EXECUTORS] = pool.num_in_database;
	values[DB_EXECUTORS_FREE] = jobq_shared->worker_slots_full ? 0 : pool.nfree;
	values[DB_EXECUTORS_MAX] = jobq_max_executors;
	values[DB_QUEUES] = nqueues;
	values[DB_MULTIXACTS] = (double) pg_atomic_read_u64(&db->num_multixacts);
	values[DB_TOTALS_START] = (double) timestamptz_to_time_t(db->totals_since);
}

/*
 * Clamp a gauge at zero. A counter can briefly go negative, because concurrent transactions may
 * apply their changes out of order.
 */
static double
clamp_gauge(int64 count)
{
	return (double) Max(count, 0);
}

static void
collect_queue_metrics(const QueueStats *stats, TimestampTz now, double *values)
{
	const int64 *counts = stats->counts;
	int64 nonwaiting_groups =
		counts[COUNT_GROUPS_READY] + counts[COUNT_GROUPS_LEASED] + counts[COUNT_GROUPS_BLOCKED];

	values[QUEUE_PAUSED] = stats->queue->paused;
	values[QUEUE_COOL_DOWN] = usecs_to_seconds(Max(stats->queue->cool_down_until, now) - now);
	values[QUEUE_COUNTS_EXACT] = stats->exact;
	values[QUEUE_READY] = clamp_gauge(counts[COUNT_READY]);
	values[QUEUE_DELAYED] = clamp_gauge(counts[COUNT_DELAYED]);
	values[QUEUE_SUSPENDED] = clamp_gauge(counts[COUNT_SUSPENDED]);
	values[QUEUE_PENDING] = clamp_gauge(counts[COUNT_PENDING]);
	values[QUEUE_ACTIVE] = clamp_gauge(counts[COUNT_ACTIVE]);
	values[QUEUE_DEAD] = clamp_gauge(counts[COUNT_DEAD]);
	values[QUEUE_SUSPECTS] = clamp_gauge(counts[COUNT_SUSPECTS]);
	values[QUEUE_OLDEST_READY] = TIMESTAMP_IS_NOEND(stats->oldest_ready_at)
									 ? 0
									 : usecs_to_seconds(Max(now - stats->oldest_ready_at, 0));
	/* A command queue doesn't export "paused", which the latency alert would otherwise check. */
	if (stats->queue->commands && stats->queue->paused)
		values[QUEUE_OLDEST_READY] = 0;
	values[QUEUE_OLDEST_ACTIVE] =
		stats->oldest_lease ? usecs_to_seconds(Max(now - stats->oldest_lease->started, 0)) : 0;
	values[QUEUE_GROUPS_READY] = clamp_gauge(counts[COUNT_GROUPS_READY]);
	values[QUEUE_GROUPS_WAITING] = clamp_gauge(counts[COUNT_GROUPS] - nonwaiting_groups);
	values[QUEUE_GROUPS_LEASED] =
		clamp_gauge(counts[COUNT_GROUPS_LEASED] - counts[COUNT_GROUPS_MIGRATING]);
	values[QUEUE_GROUPS_MIGRATING] = clamp_gauge(counts[COUNT_GROUPS_MIGRATING]);
	values[QUEUE_GROUPS_BLOCKED] = clamp_gauge(counts[COUNT_GROUPS_BLOCKED]);
	values[QUEUE_WAITERS] =
		stats->queue->slot ? queue_waiters_count(&stats->queue->slot->waiters) : 0;
	values[QUEUE_EXECUTORS] = executor_slot_count_for_queue(MyDatabaseId, stats->queue->id);
	values[QUEUE_DEAD_ALERT] = stats->dead_alert_raised;
	values[QUEUE_CURSOR_DISTANCE] = (double) stats->cursor_distance;
	values[QUEUE_CURSOR_INTERVALS] = stats->cursor_intervals;
	values[QUEUE_ENQUEUED] = (double) counts[TOTAL_ENQUEUED];
	values[QUEUE_COMPLETED] = (double) counts[TOTAL_COMPLETED];
	values[QUEUE_FAILED] = (double) counts[TOTAL_FAILED];
	values[QUEUE_RETRIED] = (double) counts[TOTAL_RETRIED];
	values[QUEUE_DEAD_TOTAL] = (double) counts[TOTAL_DEAD];
	values[QUEUE_CANCELLED] = (double) counts[TOTAL_CANCELLED];
	values[QUEUE_EXPIRED] = (double) counts[TOTAL_EXPIRED];
	values[QUEUE_EXPIRED_LEASES] = (double) counts[TOTAL_EXPIRED_LEASES];
	values[QUEUE_CRASHES] = (double) counts[TOTAL_CRASHES];
	values[QUEUE_CLAIMS] = (double) stats->nclaims;
	values[QUEUE_CLAIM_BUFFERS] = (double) stats->claim_buffers;
}

/* Append a per-queue sample's labels, escaping the queue name. */
static void
append_labels(StringInfo buf, MetricLabels labels)
{
	appendStringInfoString(buf, "{queue=\"");
	for (const char *c = labels.queue; *c; c++)
	{
		if (*c == '\\' || *c == '"' || *c == '\n')
			appendStringInfoCharMacro(buf, '\\');
		appendStringInfoCharMacro(buf, *c == '\n' ? 'n' : *c);
	}
	if (isinf(labels.bound))
		appendStringInfoString(buf, "\",le=\"+Inf");
	else if (labels.bound != 0)
		appendStringInfo(buf, "\",le=\"%.3f", labels.bound);
	if (labels.kind)
		appendStringInfo(buf, "\",kind=\"%s\",severity=\"%s", labels.kind, labels.severity);
	appendStringInfoString(buf, "\"}");
}

static void
append_line(StringInfo buf, const char *name, MetricLabels labels, double value)
{
	appendStringInfoString(buf, name);
	if (labels.queue)
		append_labels(buf, labels);
	if (value == (double) (int64) value)
		appendStringInfo(buf, " " INT64_FORMAT "\n", (int64) value);
	else
		appendStringInfo(buf, " %.6f\n", value);
}

static void
append_row(ReturnSetInfo *rsinfo, const char *name, MetricLabels labels, double value)
{
	const char *texts[NUM_METRIC_COLUMNS] = {name, labels.queue, NULL,
											 NULL, labels.kind,  labels.severity};
	Datum values[NUM_METRIC_COLUMNS] = {0, 0, Float8GetDatum(labels.bound), Float8GetDatum(value)};
	bool nulls[NUM_METRIC_COLUMNS] = {false,
									  labels.queue == NULL || labels.queue[0] == '\0',
									  labels.bound == 0,
									  false,
									  labels.kind == NULL,
									  labels.kind == NULL};

	for (int i = 0; i < NUM_METRIC_COLUMNS; i++)
		if (texts[i])
			values[i] = CStringGetTextDatum(texts[i]);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	for (int i = 0; i < NUM_METRIC_COLUMNS; i++)
		if (texts[i])
			pfree(DatumGetPointer(values[i]));
}

/* Write a metric's HELP and TYPE lines if the output is text, and return its full name. */
static const char *
begin_metric(const MetricsOutput *out, const char *prefix, const MetricDef *metric)
{
	static const char *const types[] = {"gauge", "counter", "histogram"};
	const char *name = psprintf("%s%s", prefix, metric->name);

	if (out->text)
		appendStringInfo(out->text, "# HELP %s %s\n# TYPE %s %s\n", name, metric->help, name,
						 types[metric->type]);
	return name;
}

/* Emit one sample as a text line or a row. */
static void
emit_sample(const MetricsOutput *out, const char *name, MetricLabels labels, double value)
{
	CHECK_FOR_INTERRUPTS();
	if (out->text)
		append_line(out->text, name, labels, value);
	else
		append_row(out->rsinfo, name, labels, value);
}

/* Emit each queue's histogram for one kind of latency: cumulative buckets, sum and count. */
static void
emit_histograms(const MetricsOutput *out, const char *name, const QueueStats *stats, int n,
				int kind)
{
	const char *bucket_name = psprintf("%s_bucket", name);
	const char *sum_name = psprintf("%s_sum", name);
	const char *count_name = psprintf("%s_count", name);

	for (int i = 0; i < n; i++)
	{
		const char *queue = stats[i].queue->name;
		const LatencyHistogram *h = &stats[i].histograms[kind];
		int64 count = 0;

		if (stats[i].queue->commands)
			continue;
		for (int b = 0; b < METRIC_BUCKETS - 1; b++)
		{
			count += histogram_metric_bucket(h, b);
			emit_sample(out, bucket_name,
						(MetricLabels) {.queue = queue, .bound = bucket_upper_bound(b)},
						(double) count);
		}
		emit_sample(out, bucket_name,
					(MetricLabels) {.queue = queue, .bound = get_float8_infinity()},
					(double) h->count);
		emit_sample(out, sum_name, (MetricLabels) {.queue = queue}, usecs_to_seconds(h->sum_usecs));
		emit_sample(out, count_name, (MetricLabels) {.queue = queue}, (double) h->count);
	}
}

static void
emit_database_metrics(const MetricsOutput *out, DbSlot *db, int nqueues)
{
	double values[NUM_DB_METRICS];

	collect_database_metrics(db, nqueues, values);
	for (int m = 0; m < NUM_DB_METRICS; m++)
		emit_sample(out, begin_metric(out, "jobq_", &database_metrics[m]), (MetricLabels) {0},
					values[m]);
}

/* Emit the problem counts. They are sorted by severity, so a command queue keeps its first. */
static void
emit_problem_counts(const MetricsOutput *out, DbSlot *db, bool with_database)
{
	const char *name = begin_metric(out, "jobq_", &problems_metric);
	List *counts = problems_count(db);
	List *reported_ids = NIL; /* command queues that already have a sample */
	ListCell *lc;

	foreach (lc, counts)
	{
		const ProblemCount *count = lfirst(lc);
		MetricLabels labels = {
			.queue = count->queue, .kind = count->kind, .severity = count->severity};
		const QueueInfo *queue = queue_find(cstring_to_text(count->queue));

		if (queue && queue->commands)
		{
			if (list_member_int(reported_ids, queue->id))
				continue;
			reported_ids = lappend_int(reported_ids, queue->id);
		}
		if (with_database || count->queue[0] != '\0')
			emit_sample(out, name, labels, count->nproblems);
	}
}

/*
 * Emit the database-wide metrics if with_database is true, followed by the metrics for all queues
 * visible to the current user. Metrics appear in definition order, and queues in creation order.
 */
static void
emit_all_metrics(const MetricsOutput *out, DbSlot *db, bool with_database)
{
	TimestampTz now = clock_now();
	int n;
	QueueStats *stats = queue_stats_collect(db, &n);
	double (*values)[NUM_QUEUE_SCALARS] = palloc(Max(n, 1) * sizeof(*values));

	oldest_job_find(stats, n, DT_NOBEGIN);
	oldest_lease_find(stats, n);
	for (int i = 0; i < n; i++)
		collect_queue_metrics(&stats[i], now, values[i]);
	if (with_database)
		emit_database_metrics(out, db, n);
	for (int m = 0; m < NUM_QUEUE_METRICS; m++)
	{
		const char *name = begin_metric(out, "jobq_queue_", &queue_metrics[m]);

		if (m >= NUM_QUEUE_SCALARS)
			emit_histograms(out, name, stats, n, m - NUM_QUEUE_SCALARS);
		else
			for (int i = 0; i < n; i++)
				if (exported_for_commands[m] || !stats[i].queue->commands)
					emit_sample(out, name, (MetricLabels) {.queue = stats[i].queue->name},
								values[i][m]);
	}
	emit_problem_counts(out, db, with_database);
}

/* metrics(): return this database's metrics in the Prometheus text format. */
Datum
jobq_metrics(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("metrics", CALL_READS);
	MetricsOutput out = {.text = makeStringInfo()};

	emit_all_metrics(&out, db, true);
	PG_RETURN_TEXT_P(cstring_to_text_with_len(out.text->data, out.text->len));
}

/*
 * metric_values(): return the same samples as metrics(), one per row. Any role can call this
 * function, so database-wide metrics are included only if the role can also execute metrics().
 */
Datum
jobq_metric_values(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("metric_values", CALL_READS);
	MetricsOutput out = {.rsinfo = (ReturnSetInfo *) fcinfo->resultinfo};

	result_set_init(fcinfo);
	if (out.rsinfo->setDesc->natts != NUM_METRIC_COLUMNS)
		elog(ERROR, "metric_values() must return %d columns", NUM_METRIC_COLUMNS);
	emit_all_metrics(&out, db, privileges_may_call_function("metrics", GetUserId()));
	return (Datum) 0;
}
