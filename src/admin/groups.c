/*-------------------------------------------------------------------------
 *
 * groups.c
 *		alter_group, pause_group, resume_group and unblock_group.
 *
 * Group settings are stored in a separate table, so a group can be configured even when it has no
 * jobs. After a change, the group's ticket is moved at commit to reflect the new settings. If
 * another transaction has the ticket locked, that transaction picks up the new settings instead.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "admin/actor.h"
#include "admin/queues.h"
#include "admin/redrive.h"
#include "base/args.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/claims/cool_down.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_lease.h"
#include "store/store_group.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/* A group, as identified by the queue and group_key arguments. */
typedef struct GroupRef
{
	QueueInfo *queue;
	text *key;
} GroupRef;

/*
 * Parse the queue and group_key arguments, call xact_call_begin(), and lock the queue against being
 * dropped for the rest of the transaction.
 *
 * Errors: 42501 or 42704 for the queue; 22004 for a null argument; 22023 for an invalid key.
 */
static GroupRef
begin_group_command(FunctionCallInfo fcinfo, DbSlot *db)
{
	GroupRef group;

	group.queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	arg_not_null(fcinfo, 1, "group_key");
	group.key = arg_text(fcinfo, 1, "group_key", JOBQ_MAX_NAME);
	xact_call_begin(db);
	queue_drop_lock(group.queue->id, ShareLock);
	/* Repeat the lookup, in case the queue was dropped while we waited for the lock. */
	group.queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	return group;
}

/* Group settings, in the order of alter_group's arguments. */
enum
{
	GROUP_SETTING_WEIGHT,
	GROUP_SETTING_LEASE,
	GROUP_SETTING_RATE_LIMIT,
	GROUP_SETTING_RATE_INTERVAL,
	GROUP_SETTING_CONCURRENCY,
	NUM_GROUP_SETTINGS
};
static const char *const setting_names[NUM_GROUP_SETTINGS] = {"weight", "lease", "rate_limit",
															  "rate_interval", "concurrency"};

/*
 * Parse the reset argument, setting reset[s] to true for each setting that should revert to the
 * queue's value. nulls[s] is ' ' if the call also supplies a value for setting s.
 *
 * Raises 22023 if a setting is unknown or is both set and reset, and 22004 for a null element.
 */
static void
parse_reset_arg(FunctionCallInfo fcinfo, int argno, const char *nulls, Datum *reset)
{
	char **names;
	int n;

	for (int s = 0; s < NUM_GROUP_SETTINGS; s++)
		reset[s] = BoolGetDatum(false);
	if (PG_ARGISNULL(argno))
		return;
	names = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P(argno), "reset", &n);
	for (int i = 0; i < n; i++)
	{
		char *name = names[i];
		int s = 0;

		while (s < NUM_GROUP_SETTINGS && strcmp(setting_names[s], name) != 0)
			s++;
		if (s == NUM_GROUP_SETTINGS)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("unrecognized group setting \"%s\"", name),
							errhint("Valid settings are \"weight\", \"lease\", \"rate_limit\", "
									"\"rate_interval\", and \"concurrency\".")));
		if (nulls[s] == ' ')
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cannot both set and reset \"%s\"", name)));
		reset[s] = BoolGetDatum(true);
	}
}

/*
 * Delete a group's settings row if it no longer overrides anything. "group" holds the queue ID and
 * group key. Requires spi_begin().
 */
static void
drop_empty_settings(Datum *group)
{
	static SpiStatement delete_stmt = {
		.sql = "DELETE FROM jobq_internal.group_setting WHERE queue_id = $1 AND group_key = $2"
			   " AND NOT paused AND weight IS NULL AND lease IS NULL"
			   " AND rate_limit IS NULL AND rate_interval IS NULL AND concurrency IS NULL",
		.expected = SPI_OK_DELETE,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};

	(void) spi_run(&delete_stmt, group, NULL);
}

/*
 * alter_group(queue, group_key, weight, lease, rate_limit, rate_interval, concurrency, reset):
 * change a group's settings. A null argument leaves its setting unchanged. Settings listed in reset
 * revert to the queue's values.
 *
 * Errors: 42501 or 42704 for the queue; 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_alter_group);
Datum
jobq_alter_group(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("alter_group", CALL_WRITES);
	static Oid types[2 + 2 * NUM_GROUP_SETTINGS] = {INT4OID, TEXTOID,     INT4OID, INTERVALOID,
													INT4OID, INTERVALOID, INT4OID, BOOLOID,
													BOOLOID, BOOLOID,     BOOLOID, BOOLOID};
	Datum values[2 + 2 * NUM_GROUP_SETTINGS];
	char nulls[2 + 2 * NUM_GROUP_SETTINGS];
	GroupRef group = begin_group_command(fcinfo, db);
	SpiScope scope;

	memset(nulls, ' ', sizeof(nulls));
	(void) arg_int32_range(fcinfo, 2 + GROUP_SETTING_WEIGHT, "weight", 1, 1, JOBQ_MAX_WEIGHT);
	(void) arg_interval(fcinfo, 2 + GROUP_SETTING_LEASE, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	(void) arg_int32_range(fcinfo, 2 + GROUP_SETTING_RATE_LIMIT, "rate_limit", 1, 1, PG_INT32_MAX);
	(void) arg_interval(fcinfo, 2 + GROUP_SETTING_RATE_INTERVAL, "rate_interval", 0, 1000,
						JOBQ_MAX_DELAY_USECS);
	if (arg_int32_range(fcinfo, 2 + GROUP_SETTING_CONCURRENCY, "concurrency", 0, 1,
						JOBQ_MAX_CONCURRENCY) > 0 &&
		!queue_is_parallel(group.queue))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot set a group's concurrency because queue \"%s\" uses "
							   "ordered groups",
							   group.queue->name),
						errhint("Set group_concurrency on the queue first. Jobs in a group will "
								"then no longer run strictly in order.")));
	values[0] = Int32GetDatum(group.queue->id);
	values[1] = PointerGetDatum(group.key);
	for (int s = 0; s < NUM_GROUP_SETTINGS; s++)
	{
		values[2 + s] = PG_ARGISNULL(2 + s) ? (Datum) 0 : PG_GETARG_DATUM(2 + s);
		nulls[2 + s] = PG_ARGISNULL(2 + s) ? 'n' : ' ';
	}
	parse_reset_arg(fcinfo, 2 + NUM_GROUP_SETTINGS, nulls + 2, values + 2 + NUM_GROUP_SETTINGS);

	spi_begin(&scope);
	(void) spi_run_uncached(
		"INSERT INTO jobq_internal.group_setting AS s"
		" (queue_id, group_key, weight, lease, rate_limit, rate_interval, concurrency)"
		" VALUES ($1, $2, $3, $4, $5, $6, $7) ON CONFLICT (queue_id, group_key) DO UPDATE SET"
		" weight = CASE WHEN $8 THEN NULL ELSE coalesce(excluded.weight, s.weight) END,"
		" lease = CASE WHEN $9 THEN NULL ELSE coalesce(excluded.lease, s.lease) END,"
		" rate_limit = CASE WHEN $10 THEN NULL"
		" ELSE coalesce(excluded.rate_limit, s.rate_limit) END,"
		" rate_interval = CASE WHEN $11 THEN NULL"
		" ELSE coalesce(excluded.rate_interval, s.rate_interval) END,"
		" concurrency = CASE WHEN $12 THEN NULL"
		" ELSE coalesce(excluded.concurrency, s.concurrency) END",
		SPI_OK_INSERT, lengthof(types), types, values, nulls);
	drop_empty_settings(values);
	spi_end(&scope);
	backlog_request_recheck(group.queue, group.key);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/* Common code for pause_group and resume_group. */
static void
set_group_paused(FunctionCallInfo fcinfo, DbSlot *db, bool paused)
{
	static SpiStatement pause = {
		.sql = "INSERT INTO jobq_internal.group_setting AS s (queue_id, group_key, paused)"
			   " VALUES ($1, $2, true)"
			   " ON CONFLICT (queue_id, group_key) DO UPDATE SET paused = true WHERE NOT s.paused",
		.expected = SPI_OK_INSERT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	static SpiStatement resume = {.sql = "UPDATE jobq_internal.group_setting SET paused = false"
										 " WHERE queue_id = $1 AND group_key = $2 AND paused",
								  .expected = SPI_OK_UPDATE,
								  .nargs = 2,
								  .argtypes = {INT4OID, TEXTOID}};
	GroupRef group = begin_group_command(fcinfo, db);
	Datum values[2] = {Int32GetDatum(group.queue->id), PointerGetDatum(group.key)};
	const char *actor = describe_actor(GetUserId());
	SpiScope scope;
	bool changed;

	spi_begin(&scope);
	changed = spi_run(paused ? &pause : &resume, values, NULL) > 0;
	if (changed && paused)
		record_pause(group.queue->id, group.key, actor, NULL);
	else if (changed)
		delete_pause_record(group.queue->id, group.key);
	if (!paused)
		drop_empty_settings(values);
	spi_end(&scope);
	if (!paused)
		cool_down_end(group.queue, group.key);
	if (!paused && group_rate_clear_debt(group.queue, group.key))
		backlog_request_recheck(group.queue, group.key);
	if (paused || !group_lease_unpause(group.queue, group.key))
		backlog_request_recheck(group.queue, group.key);
	xact_call_end(false);
}

/*
 * pause_group(queue, group_key): stop workers from claiming a group's jobs. This affects dequeues
 * that start after we commit; active jobs keep running. The group may be empty or already paused.
 *
 * Errors: 42501 or 42704 for the queue; 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_pause_group);
Datum
jobq_pause_group(PG_FUNCTION_ARGS)
{
	set_group_paused(fcinfo, check_call_allowed("pause_group", CALL_WRITES), true);
	PG_RETURN_VOID();
}

/* resume_group(queue, group_key): resume a paused group and clear any cool-down. */
PG_FUNCTION_INFO_V1(jobq_resume_group);
Datum
jobq_resume_group(PG_FUNCTION_ARGS)
{
	set_group_paused(fcinfo, check_call_allowed("resume_group", CALL_WRITES), false);
	PG_RETURN_VOID();
}

/*
 * unblock_group(queue, group_key, head): unblock a group that is blocked by a dead job. With head =
 * 'retry', the job returns to its original position with its attempts reset. With 'skip', the group
 * continues without it.
 *
 * Errors: 42501 or 42704 for the queue; 22004 or 22023 for an invalid argument; 55000 if the group
 * is not blocked, or if the job cannot be retried because its dead letter is locked or deleted.
 */
PG_FUNCTION_INFO_V1(jobq_unblock_group);
Datum
jobq_unblock_group(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("unblock_group", CALL_WRITES);
	GroupRef group = begin_group_command(fcinfo, db);
	const char *head = PG_ARGISNULL(2) ? "retry" : text_to_cstring(PG_GETARG_TEXT_PP(2));
	bool retry = strcmp(head, "retry") == 0;
	BlockedGroup blocked;

	if (!retry && strcmp(head, "skip") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for head: \"%s\"", head),
						errhint("Valid values are \"retry\" and \"skip\".")));
	/* Remove the blocked ticket first, which makes us wait for any concurrent unblock_group(). */
	if (!group_lease_unblock(group.queue, group.key, 0, &blocked))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("group \"%s\" of queue \"%s\" is not blocked",
							   text_to_cstring(group.key), group.queue->name),
						errhint("Check the group's state in the jobq.groups view.")));
	if (retry && !redrive_blocked_group(group.queue, &blocked))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot retry job " INT64_FORMAT
							   ", which blocks group \"%s\" of queue \"%s\"",
							   blocked.dead_job, text_to_cstring(group.key), group.queue->name),
						errdetail("The dead job has been deleted, or another transaction is "
								  "modifying it."),
						errhint("Try again, or use head => 'skip' to unblock the group without "
								"retrying the job.")));
	xact_call_end(false);
	PG_RETURN_VOID();
}
