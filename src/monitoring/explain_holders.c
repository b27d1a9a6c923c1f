/*-------------------------------------------------------------------------
 *
 * explain_holders.c
 *		Silent workers and hung jobs, and the jobs that wait because of them.
 *
 * Both hold on to the slots of a limit, or to a group. A higher limit would only hide this. So
 * problems(), explain_queue() and explain_job() all ask holders_cause() before they blame a limit.
 *
 * A worker extends the lease of a handler that hangs. So without a timeout, nothing ends that job.
 * It is enough to look at the oldest job of each queue, because such a job becomes the oldest.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_holders.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "shmem/queue_flow.h"

/* No job counts as hung before so many minutes, and no queue as stalled. */
#define HUNG_MINUTES 10

/* Finds workers that have jobs, and have sent no heartbeat for long. */
static void
find_silent(Holders *holders)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, l.worker, sum(l.jobs)::bigint, min(l.last_heartbeat)"
			   " FROM jobq_internal.lease_counts(true) l JOIN jobq_internal.queue q"
			   " ON q.id = l.queue_id WHERE l.queue_id = ANY ($1) AND l.jobs > 0"
			   " GROUP BY 1, 2 ORDER BY 1, 2",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	ReasonList *list = &holders->list;
	Datum *ids = palloc(holders->n * sizeof(Datum));
	Datum array;
	SpiScope scope;
	uint64 n;

	for (int i = 0; i < holders->n; i++)
		ids[i] = Int32GetDatum(holders->stats[i].queue->id);
	array = PointerGetDatum(
		construct_array(ids, holders->n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	spi_begin(&scope);
	n = spi_run(&find, &array, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		const char *queue = spi_text(i, 1);
		const char *worker = spi_text(i, 2);
		int64 jobs = spi_number(i, 3);
		Reason *problem;

		reason_add(list, "silent_worker",
				   "%s has " INT64_FORMAT
				   " job%s of queue \"%s\" and sent its last heartbeat at %s.",
				   worker ? psprintf("Worker \"%s\"", worker) : "A worker without a name", jobs,
				   jobs == 1 ? "" : "s", queue, reason_time(spi_number(i, 4)));
		reason_fix(list, "end_leases",
				   reason_arguments("{\"worker\": %s, \"queue\": %s}",
									reason_quote(worker ? worker : ""), reason_quote(queue)));
		problem = &list->reasons[list->n - 1];
		problem->queue = queue;
		problem->key = worker;
		problem->jobs = jobs;
		problem->since = spi_number(i, 4);
	}
	spi_end(&scope);
}

/* Returns true if a worker of a queue is silent. An empty name stands for none. */
static bool
is_silent(const Holders *holders, const QueueInfo *queue, const char *worker)
{
	for (int i = 0; i < holders->list.n; i++)
	{
		const Reason *found = &holders->list.reasons[i];

		if (strcmp(found->queue, queue->name) == 0 &&
			strcmp(found->key ? found->key : "", worker) == 0)
			return true;
	}
	return false;
}

/*
 * Returns the seconds in which 95 per cent of the jobs with the same name have completed in the
 * last day, or -1 if the history has none of them.
 */
static double
usual_seconds(const QueueInfo *queue, int64 job_id)
{
	static SpiStatement find = {
		.sql = "SELECT coalesce(max(s.run_p95), -1) FROM jobq._job_stats($1, 'name', '1 day') s"
			   " WHERE s.key IS NOT DISTINCT FROM (SELECT name FROM jobq_internal.job"
			   " WHERE id = $2)",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, INT8OID}};
	Datum values[] = {CStringGetTextDatum(queue->name), Int64GetDatum(job_id)};
	SpiScope scope;
	double seconds;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&find, values, NULL);
	seconds = DatumGetFloat8(spi_value(0, 1, &isnull));
	spi_end(&scope);
	return seconds;
}

/* Returns true if no attempt has ended in a queue for long. */
static bool
is_quiet(const QueueInfo *queue, TimestampTz now)
{
	FlowStep steps[FLOW_MINUTES];

	if (queue->slot == NULL)
		return false;
	queue_flow_read(queue->slot, now, false, steps);
	for (int i = FLOW_MINUTES - HUNG_MINUTES; i < FLOW_MINUTES; i++)
		if (steps[i].values[FLOW_COMPLETED] > 0 || steps[i].values[FLOW_FAILED] > 0)
			return false;
	return true;
}

/*
 * Finds out whether the oldest job of a queue seems to hang: it has no timeout, and has run ten
 * times as long as is usual for its name, or for an hour if that is not known. If jobs wait and the
 * queue is quiet, twice as long is enough, or HUNG_MINUTES.
 */
static void
find_hung(Holders *holders, const QueueStats *stats)
{
	const QueueInfo *queue = stats->queue;
	const Lease *lease = stats->oldest_lease;
	ReasonList *list = &holders->list;
	TimestampTz now = holders->now;
	const char *worker;
	Reason *problem;
	double seconds;
	double usual;
	bool stalled;

	if (lease == NULL || !TIMESTAMP_IS_NOEND(lease->deadline) ||
		lease->started > now - HUNG_MINUTES * USECS_PER_MINUTE)
		return;
	worker = lease->worker ? text_to_cstring(lease->worker) : "";
	if (is_silent(holders, queue, worker))
		return;
	seconds = (double) (now - lease->started) / USECS_PER_SEC;
	usual = usual_seconds(queue, lease->job_ids[0]);
	stalled =
		!queue->paused && stats->oldest_ready <= now - USECS_PER_MINUTE && is_quiet(queue, now);
	if (seconds < (stalled ? 2 * usual : usual < 0 ? SECS_PER_HOUR : 10 * usual))
		return;
	reason_add(
		list, "hung_job",
		"Job " INT64_FORMAT " of queue \"%s\" has been running since %s%s, and may hang.%s%s"
		" A %stimeout would end such a job.",
		lease->job_ids[0], queue->name, reason_time(lease->started),
		lease->worker ? psprintf(" in worker \"%s\"", worker) : "",
		usual < 0 ? "" : psprintf(" Most jobs of its name take less than %.0f s.", usual + 1),
		stalled ? psprintf(" No job of the queue has ended for %d minutes.", HUNG_MINUTES) : "",
		lease->session < 0 ? "shorter " : "");
	/* end_leases() leaves out the leases of executors, and only cancel() interrupts a handler. */
	if (lease->session < 0)
		reason_fix(list, "cancel",
				   reason_arguments("{\"job_id\": " INT64_FORMAT "}", lease->job_ids[0]));
	else
		reason_fix(list, "end_leases",
				   reason_arguments("{\"worker\": %s, \"queue\": %s}", reason_quote(worker),
									reason_quote(queue->name)));
	problem = &list->reasons[list->n - 1];
	problem->queue = queue->name;
	problem->key = lease->worker ? worker : NULL;
	problem->job_id = lease->job_ids[0];
	problem->since = lease->started;
}

/*
 * Finds the silent workers and hung jobs of n queues, for which oldest_job_find() and
 * oldest_lease_find() have been called. The caller is not in a scope of spi_begin().
 */
void
holders_find(Holders *holders, const QueueStats *stats, int n, TimestampTz now)
{
	*holders = (Holders){.stats = stats, .n = n, .now = now};
	find_silent(holders);
	for (int i = 0; i < n; i++)
		find_hung(holders, &stats[i]);
}

/* Returns true if a silent worker has a job of a group, or if a hung job belongs to it. */
static bool
holds_group(const Reason *holder, const QueueInfo *queue, const char *group_key)
{
	static SpiStatement find = {
		.sql = "SELECT FROM jobq_internal.lease l CROSS JOIN unnest(l.job_ids) i"
			   " WHERE l.queue_id = $1 AND coalesce(l.worker, '') = $3 AND $4 IN (0, i)"
			   " AND EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = i AND j.group_key = $2"
			   " AND (j.left_token >= l.token) IS NOT TRUE OFFSET 0) LIMIT 1",
		.result = SPI_OK_SELECT,
		.nargs = 4,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, INT8OID}};
	Datum values[] = {Int32GetDatum(queue->id), CStringGetTextDatum(group_key),
					  CStringGetTextDatum(holder->key ? holder->key : ""),
					  Int64GetDatum(holder->job_id)};

	return strcmp(holder->queue, queue->name) == 0 && spi_run_alone(&find, values, NULL) > 0;
}

/* Returns how many active jobs a holder stands for. In a quiet queue, all of them seem to hang. */
static int64
jobs_held(const Holders *holders, const Reason *holder, const QueueStats *stats)
{
	if (holder->job_id == 0)
		return holder->jobs;
	return is_quiet(stats->queue, holders->now) ? stats->counts[COUNT_ACTIVE]
												: stats->oldest_lease->njobs;
}

/*
 * Returns the holder with most jobs, if holders have at least half of the active jobs of a queue.
 * With shared, all queues that share its limit count.
 */
static Reason *
cause_in_queue(Holders *holders, const QueueInfo *queue, bool shared)
{
	Reason *cause = NULL;
	int64 most = 0;
	int64 held = 0;
	int64 active = 0;

	for (const QueueStats *stats = holders->stats; stats < holders->stats + holders->n; stats++)
	{
		if (stats->queue->id != queue->id &&
			(!shared || stats->queue->limit_group != queue->limit_group))
			continue;
		active += stats->counts[COUNT_ACTIVE];
		for (int i = 0; i < holders->list.n; i++)
		{
			Reason *holder = &holders->list.reasons[i];
			int64 jobs = strcmp(holder->queue, stats->queue->name) == 0
							 ? jobs_held(holders, holder, stats)
							 : 0;

			held += jobs;
			if (jobs > most)
			{
				most = jobs;
				cause = holder;
			}
		}
	}
	return 2 * held >= active ? cause : NULL;
}

/* Returns true if this kind of reason only says that all slots or workers are in use. */
static bool
is_about_room(const char *kind)
{
	return strcmp(kind, "concurrency") == 0 || strcmp(kind, "handler_concurrency") == 0 ||
		   strcmp(kind, "backlog") == 0;
}

/*
 * Returns the holder that is to blame for an obstacle in a queue, or NULL. obstacle is a kind of
 * reason. group_key is the group that the job waits for, or NULL if it waits for a worker or slot.
 */
Reason *
holders_cause(Holders *holders, const QueueInfo *queue, const char *obstacle, const char *group_key)
{
	if (holders->list.n == 0 || !is_about_room(obstacle))
		return NULL;
	if (group_key == NULL)
		return cause_in_queue(holders, queue,
							  queue->limit_group != 0 && strcmp(obstacle, "concurrency") == 0);
	for (int i = 0; i < holders->list.n; i++)
		if (holds_group(&holders->list.reasons[i], queue, group_key))
			return &holders->list.reasons[i];
	return NULL;
}

/* Finds the holders in a queue and in those that share its limit, as far as the user may watch. */
static void
find_in_limit(Holders *holders, DbSlot *db, QueueInfo *queue)
{
	int members = queue->limit_group != 0 ? queue->nmembers : 1;
	QueueStats *stats = palloc0(members * sizeof(QueueStats));
	TimestampTz now = clock_now();
	int n = 0;

	for (int i = 0; i < members; i++)
	{
		QueueInfo *member =
			queue->limit_group != 0 ? queue_by_id(queue->members[i].queue_id) : queue;

		if (member && privileges_has(member, PRIVILEGES_WATCH))
			queue_stats_counts(db, member, &stats[n++]);
	}
	*holders = (Holders){0};
	if (n == 0)
		return;
	oldest_job_find(stats, n, now);
	oldest_lease_find(stats, n);
	holders_find(holders, stats, n, now);
}

/*
 * For explain_job() and explain_queue(): names the holder because of which a ready job waits, if
 * there is one. The sentences from `first` on are the obstacles in its queue. The holder comes
 * before them, and a limit that it fills loses its fix. group_key is as for holders_cause().
 */
void
explain_holder(ReasonList *list, int first, DbSlot *db, QueueInfo *queue, const char *group_key)
{
	const char *obstacle;
	Holders holders;
	Reason *found;
	Reason cause;
	int at = first;

	while (at < list->n && !is_about_room(list->reasons[at].kind))
		at++;
	if (at == list->n && at > first && group_key == NULL)
		return;
	find_in_limit(&holders, db, queue);
	obstacle = at < list->n ? list->reasons[at].kind : "backlog";
	found = holders_cause(&holders, queue, obstacle, group_key);
	if (found == NULL && group_key && strcmp(obstacle, "backlog") != 0)
		found = holders_cause(&holders, queue, obstacle, NULL);
	if (found == NULL)
		return;
	cause = *found;
	if (cause.job_id != 0 &&
		!privileges_has(queue_find(cstring_to_text(cause.queue)), PRIVILEGES_READ))
		cause = (Reason){.kind = cause.kind,
						 .message = psprintf("A job of queue \"%s\" seems to hang.", cause.queue)};
	if (at < list->n)
		list->reasons[at] =
			(Reason){.kind = list->reasons[at].kind, .message = list->reasons[at].message};
	reason_append(list, &cause);
	memmove(&list->reasons[at + 1], &list->reasons[at], (list->n - 1 - at) * sizeof(Reason));
	list->reasons[at] = cause;
}
