/*-------------------------------------------------------------------------
 *
 * cool_down.c
 *		Cool-downs: periods during which a queue or group starts no jobs.
 *
 * A cool-down is a row in jobq_internal.cool_down. Sessions learn of it the same way as a settings
 * change, so claims incur no overhead unless their queue has a cool-down. The table has no unique
 * key, so workers never block each other. If cool-downs overlap, the latest end time wins.
 *
 * When a queue's last cool-down expires, we keep its row, because the queue's rate limits start to
 * refill from its end time (rate.c). The scheduler deletes expired group cool-downs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"

#include "base/clock.h"
#include "cache/spi.h"
#include "jobs/claims/cool_down.h"
#include "jobs/claims/limit.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_settings.h"
#include "transaction/queue_drop.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/*
 * Return the IDs of the queues that a cool-down affects. A group cool-down affects only the group's
 * queue; a queue cool-down affects all queues with the same limit_name. The caller must have called
 * spi_begin().
 */
static List *
get_affected_queues(const QueueInfo *queue, const text *key)
{
	static SpiStatement statement = {
		.sql = "SELECT q.id FROM jobq_internal.queue q JOIN jobq_internal.queue me"
			   " ON me.limit_name = q.limit_name WHERE me.id = $1 ORDER BY q.id DESC",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum id = Int32GetDatum(queue->id);
	List *ids = NIL;
	bool isnull;

	if (key || queue->limit_name_hash == 0)
		return list_make1_int(queue->id);
	for (uint64 i = spi_run(&statement, &id, NULL); i > 0; i--)
		ids = lappend_int(ids, DatumGetInt32(spi_value(i - 1, 1, &isnull)));
	return ids;
}

/*
 * Start a cool-down that takes effect at commit and ends at "until". key is the group key, or NULL
 * for the whole queue. Must be called between xact_call_begin() and xact_call_end().
 */
void
cool_down_begin(QueueInfo *queue, const text *key, TimestampTz until)
{
	static SpiStatement insert = {
		.sql = "WITH shorter AS (DELETE FROM jobq_internal.cool_down WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq_internal.cool_down WHERE queue_id = $1 AND group_key = $2"
			   " AND until < $3 FOR UPDATE SKIP LOCKED)))"
			   " INSERT INTO jobq_internal.cool_down SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT"
			   " FROM jobq_internal.cool_down WHERE queue_id = $1 AND group_key = $2"
			   " AND until >= $3)",
		.expected = SPI_OK_INSERT,
		.nargs = 3,
		.argtypes = {INT4OID, TEXTOID, TIMESTAMPTZOID}};
	SpiScope scope;
	List *ids;

	spi_begin(&scope);
	ids = get_affected_queues(queue, key);
	for (int i = 0; i < list_length(ids); i++)
	{
		int32 id = list_nth_int(ids, i);
		Datum values[] = {Int32GetDatum(id), key ? PointerGetDatum(key) : CStringGetTextDatum(""),
						  TimestampTzGetDatum(until)};

		queue_drop_lock(id, ShareLock);
		if (queue_by_id(id))
			(void) spi_run(&insert, values, NULL);
	}
	spi_end(&scope);
	xact_record_limit_change();
	if (key == NULL)
		return;
	backlog_request_recheck(queue, key);
	scheduler_request_task(TASK_TRIM_HISTORY, timestamp_add(until, USECS_PER_MINUTE));
}

/* After a queue is given a limit_name, copy any active cool-down from queues sharing the name. */
void
cool_down_inherit(QueueInfo *queue)
{
	TimestampTz until = 0;
	SpiScope scope;
	List *ids;

	if (queue->limit_name_hash == 0)
		return;
	spi_begin(&scope);
	ids = get_affected_queues(queue, NULL);
	for (int i = 0; i < list_length(ids); i++)
	{
		QueueInfo *other = queue_by_id(list_nth_int(ids, i));

		until = Max(until, other ? other->cool_down_until : 0);
	}
	spi_end(&scope);
	if (until > clock_now())
		cool_down_begin(queue, NULL, until);
}

/* Cancel the group's cool-down, or the queue's if key is NULL. No-op if there is none. */
void
cool_down_end(QueueInfo *queue, const text *key)
{
	static SpiStatement delete = {
		.sql = "DELETE FROM jobq_internal.cool_down WHERE queue_id = $1 AND group_key = $2",
		.expected = SPI_OK_DELETE,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	SpiScope scope;
	List *ids;

	spi_begin(&scope);
	ids = get_affected_queues(queue, key);
	for (int i = 0; i < list_length(ids); i++)
	{
		int32 id = list_nth_int(ids, i);
		Datum values[] = {Int32GetDatum(id), key ? PointerGetDatum(key) : CStringGetTextDatum("")};
		QueueInfo *affected = spi_run(&delete, values, NULL) > 0 ? queue_by_id(id) : NULL;

		if (affected && key)
			backlog_request_recheck(affected, key);
		else if (affected)
			xact_request_wake_all(affected);
	}
	spi_end(&scope);
}

/* Is the queue or the given group in a cool-down? Pass a NULL key to check only the queue. */
bool
cool_down_is_active(QueueInfo *queue, const text *key)
{
	GroupSettingsTables tables = {0};
	GroupSettings settings = {0};

	if (key && queue->has_group_cool_downs)
		group_settings_read(&tables, queue, key, &settings);
	group_settings_close_tables(&tables);
	return limit_in_cool_down(queue) || settings.cool_down_until != 0;
}
