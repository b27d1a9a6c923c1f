/*-------------------------------------------------------------------------
 *
 * group_recheck.c
 *		Applies a queue's new settings to groups that are still waiting under the old settings.
 *
 * alter_queue() reconciles the affected groups that it can see, but workers keep applying the old
 * limits until its commit becomes visible. It therefore also leaves a recheck request, which makes
 * the scheduler scan again. A transaction that read the old limits could commit later still, so the
 * scheduler repeats the scan, with exponential backoff, until every transaction that predates the
 * first scan has finished.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/lanes.h"
#include "cache/spi.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_recheck.h"
#include "jobs/groups/group_settings.h"
#include "jobs/groups/group_ticket.h"

/* Bounds on the delay between scans */
#define MIN_RECHECK_DELAY_MS 20
#define MAX_RECHECK_DELAY_MS (60 * 1000)

/*
 * Invoke the callback for each group that is rate-limited, might be at its concurrency limit, or is
 * in the bulk lane.
 */
static void
for_each_affected_group(QueueInfo *queue, void (*callback)(QueueInfo *, const text *))
{
	static SpiStatement affected = {
		.sql = "SELECT group_key FROM jobq_internal.group_rate WHERE queue_id = $1 AND next_at > $2"
			   " UNION SELECT g.group_key FROM jobq_internal.job_group g"
			   " JOIN jobq_internal.group_use u ON u.group_id = g.id"
			   " WHERE g.queue_id = $1 AND u.heads IS NOT NULL AND (u.parked"
			   " OR g.id IN (SELECT group_id FROM jobq_internal.live_lease WHERE queue_id = $1))"
			   " UNION SELECT g.group_key FROM jobq_internal.ready r"
			   " JOIN jobq_internal.job_group g ON g.id = r.group_id WHERE r.queue_id = $1"
			   " AND r.lane = $3",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {INT4OID, TIMESTAMPTZOID, INT2OID}};
	int64 gap =
		queue->group_rate_limit > 0 ? queue->group_rate_interval / queue->group_rate_limit : 0;
	Datum values[] = {Int32GetDatum(queue->id),
					  TimestampTzGetDatum(timestamp_add(clock_now(), gap)),
					  Int16GetDatum(LANE_BULK)};
	SpiScope scope;
	bool isnull;

	spi_begin(&scope);
	for (uint64 i = spi_run(&affected, values, NULL); i > 0; i--)
		callback(queue, DatumGetTextPP(spi_value(i - 1, 1, &isnull)));
	spi_end(&scope);
}

/* After changing a queue's settings, have the commit update the affected groups' tickets. */
void
group_recheck_all(QueueInfo *queue)
{
	for_each_affected_group(queue, backlog_request_recheck);
}

/* Ask the scheduler to recheck the queue's groups once we have committed. */
void
group_recheck_after_commit(QueueInfo *queue)
{
	group_ticket_schedule_recheck(queue, ALL_GROUPS, 0, clock_now());
}

/* Like backlog_request_recheck(), but the commit won't wait for the group lock. */
static void
recheck_without_waiting(QueueInfo *queue, const text *key)
{
	GroupSettingsTables tables = {0};
	GroupSettings settings;

	group_settings_read(&tables, queue, key, &settings);
	group_rate_shorten_delay(&tables, queue, key, &settings.rate);
	group_settings_close_tables(&tables);
	backlog_record_change(queue, key, false);
}

/*
 * Process a request to recheck all of a queue's groups. The caller must have deleted the request's
 * row.
 */
void
group_recheck_process_request(QueueInfo *queue, const Ticket *request)
{
	Snapshot snapshot = store_get_snapshot();
	TransactionId next = ReadNextTransactionId();
	Ticket next_request = *request;

	/* Ignore an XID in the future, which can happen after restoring another server's dump. */
	if (!TransactionIdIsValid(next_request.recheck_xid) ||
		TransactionIdFollows(next_request.recheck_xid, next))
		next_request.recheck_xid = next;
	next_request.recheck_ms =
		Min(Max(2 * (int64) next_request.recheck_ms, MIN_RECHECK_DELAY_MS), MAX_RECHECK_DELAY_MS);
	if (TransactionIdPrecedes(snapshot->xmin, next_request.recheck_xid))
		group_ticket_delay(queue, &next_request,
						   clock_now() + next_request.recheck_ms * INT64CONST(1000));
	store_release_snapshot(snapshot);
	for_each_affected_group(queue, recheck_without_waiting);
}
