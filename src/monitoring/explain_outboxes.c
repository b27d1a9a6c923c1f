/*-------------------------------------------------------------------------
 *
 * explain_outboxes.c
 *		Outbox checks for problems(): stalled outboxes, and missing or rejected jobs.
 *
 * When a subscription's apply worker fails, PostgreSQL restarts it, and it hits the same row again.
 * Such a failure loop has two possible symptoms. If the worker fails quickly, it is rarely
 * connected. If it fails slowly, it is almost always connected, but has started recently and is in
 * the middle of a transaction.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_outboxes.h"

/* Columns of the query in explain_outboxes(). */
enum
{
	COLUMN_NAME = 1,
	COLUMN_ROLE,
	COLUMN_ENABLED,
	COLUMN_CONNECTED,
	COLUMN_ERRORS,
	COLUMN_STARTED,
	COLUMN_BUSY_SINCE,
	COLUMN_NEEDS_RESEND,
	COLUMN_SYNCHRONOUS,
	COLUMN_NUM_REJECTED,
	COLUMN_FIRST_REJECTED_AT
};

#define MAX_REJECTED_COUNTED 10000

#define LOST_SLOT_ADVICE                                                      \
	"If its replication slot was lost, call jobq.receive_outbox() here, and " \
	"then jobq.publish_outbox() in the source database, passing its name"

/* Fetch a value from the SPI result, treating null as 0. */
static Datum
column_or_zero(uint64 row, int attnum)
{
	bool isnull;
	Datum value = spi_value(row, attnum, &isnull);

	return isnull ? (Datum) 0 : value;
}

/* Return true if the outbox's role can enqueue to any of the given queues. */
static bool
outbox_can_enqueue(uint64 row, const QueueStats *stats, int n)
{
	Datum name = column_or_zero(row, COLUMN_ROLE);
	Oid role = name ? get_role_oid(TextDatumGetCString(name), true) : InvalidOid;

	for (int i = 0; i < n && OidIsValid(role); i++)
		if (privileges_for_role(stats[i].queue, role) & PRIVILEGE_ENQUEUE)
			return true;
	return false;
}

/* Return a phrase that explains why an outbox is stalled, or NULL if it is healthy. */
static const char *
outbox_stall_reason(uint64 row, int64 min_wait)
{
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz busy_since = DatumGetTimestampTz(column_or_zero(row, COLUMN_BUSY_SINCE));
	bool restarted = DatumGetInt64(column_or_zero(row, COLUMN_ERRORS)) > 0 &&
					 now - DatumGetTimestampTz(column_or_zero(row, COLUMN_STARTED)) < min_wait;

	if (!DatumGetBool(column_or_zero(row, COLUMN_ENABLED)))
		return "its subscription is disabled. " LOST_SLOT_ADVICE;
	if (!DatumGetBool(column_or_zero(row, COLUMN_CONNECTED)))
		return "its subscription is disconnected or keeps failing. See the server log for"
			   " details. " LOST_SLOT_ADVICE;
	if (busy_since == 0 || now - busy_since < USECS_PER_SEC)
		return NULL;
	if (restarted)
		return "its subscription is retrying a transaction after an error. See the server log"
			   " for details";
	return now - busy_since >= min_wait
			   ? "its subscription is taking a long time to apply a transaction"
			   : NULL;
}

static void
explain_outbox(ReasonList *list, uint64 row, int64 min_wait)
{
	char *name = TextDatumGetCString(column_or_zero(row, COLUMN_NAME));
	const char *stall_reason = outbox_stall_reason(row, min_wait);
	int64 nrejected = DatumGetInt64(column_or_zero(row, COLUMN_NUM_REJECTED));

	if (stall_reason)
	{
		reason_add(list, "outbox_stalled", "No jobs are arriving from outbox \"%s\" because %s.",
				   name, stall_reason);
		list->reasons[list->count - 1].key = name;
		list->reasons[list->count - 1].since =
			DatumGetTimestampTz(column_or_zero(row, COLUMN_BUSY_SINCE));
	}
	if (DatumGetBool(column_or_zero(row, COLUMN_NEEDS_RESEND)))
	{
		reason_add(list, "outbox_incomplete",
				   "Jobs from outbox \"%s\" may be missing, because this server was promoted or"
				   " restored. Call jobq.publish_outbox(%s) in the source database to resend them.",
				   name, quote_literal_cstr(name));
		list->reasons[list->count - 1].key = name;
		list->reasons[list->count - 1].is_escalated =
			!DatumGetBool(column_or_zero(row, COLUMN_SYNCHRONOUS));
	}
	if (nrejected > 0)
	{
		reason_add(list, "outbox_refused",
				   "%s" INT64_FORMAT " job%s from outbox \"%s\" could not be enqueued. Check the"
				   " errors in jobq.outbox, fix the cause, and then call jobq.retry_outbox().",
				   nrejected >= MAX_REJECTED_COUNTED ? "At least " : "", nrejected,
				   nrejected == 1 ? "" : "s", name);
		list->reasons[list->count - 1].key = name;
		list->reasons[list->count - 1].njobs = nrejected;
		list->reasons[list->count - 1].more_jobs = nrejected >= MAX_REJECTED_COUNTED;
		list->reasons[list->count - 1].since =
			DatumGetTimestampTz(column_or_zero(row, COLUMN_FIRST_REJECTED_AT));
	}
}

/*
 * Report outbox problems. stats holds the n queues that the current user can monitor; unless the
 * user can monitor every queue, we report only outboxes that can enqueue to one of them. Counts at
 * most MAX_REJECTED_COUNTED rejected jobs per outbox. Must not be called inside an SPI scope.
 */
void
explain_outboxes(ReasonList *list, const QueueStats *stats, int n, int64 min_wait)
{
	static SpiStatement query = {
		.sql = "SELECT o.*, r.* FROM jobq_internal.outboxes() o,"
			   " LATERAL (SELECT count(*), min(r.received_at) FROM (SELECT r.received_at"
			   " FROM jobq.outbox r WHERE r.sender = o.name AND r.error IS NOT NULL"
			   " ORDER BY r.received_at LIMIT " CppAsString2(MAX_REJECTED_COUNTED) ") r) r",
		.expected = SPI_OK_SELECT};
	static SpiStatement exists_query = {.sql = "SELECT FROM jobq_internal.outbox_sender LIMIT 1",
										.expected = SPI_OK_SELECT};
	bool can_monitor_all = privileges_held(NULL, PRIVILEGES_TO_MONITOR);
	SpiScope scope;
	uint64 noutboxes;

	spi_begin(&scope);
	noutboxes = spi_run(&exists_query, NULL, NULL) > 0 ? spi_run(&query, NULL, NULL) : 0;
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 row = 0; row < noutboxes; row++)
		if (can_monitor_all || outbox_can_enqueue(row, stats, n))
			explain_outbox(list, row, min_wait);
	spi_end(&scope);
}
