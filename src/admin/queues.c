/*-------------------------------------------------------------------------
 *
 * queues.c
 *		create_queue, alter_queue, rename_queue, pause_queue and resume_queue.
 *
 * A function that changes a queue locks the queue's name for the rest of the transaction, and then
 * reads the queue with a fresh snapshot, so it behaves the same at every isolation level. Changing
 * a dead-letter route or dropping a queue also locks all dead-letter routes. Otherwise, two
 * transactions could each add half of a cycle. A call that passes limit_name takes the same lock,
 * so that two roles cannot both find the name unused.
 *
 * Triggers on jobq_internal.queue inform other sessions of a change.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"

#include "admin/actor.h"
#include "admin/orphans.h"
#include "admin/queue_settings.h"
#include "admin/queues.h"
#include "admin/schema_usage.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/claims/cool_down.h"
#include "jobs/claims/rate.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_recheck.h"
#include "shmem/command_slots.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* objsubid for queue name locks. Must differ from the values used in other files. */
#define QUEUE_NAME_LOCK_SUBID 1

#define MAX_PAUSE_REASON_BYTES 1000

/* Hash a queue name for use in a lock tag. A collision merely causes unnecessary waiting. */
static uint32
hash_queue_name(const text *name)
{
	return hash_bytes((const unsigned char *) VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name));
}

/*
 * Lock a queue name until the end of the transaction. Use ExclusiveLock to modify the queue, or
 * ShareLock to keep others from modifying it.
 */
void
queue_lock_name(const text *name, LOCKMODE mode)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE), hash_queue_name(name),
					   QUEUE_NAME_LOCK_SUBID, mode);
}

/*
 * Acquire both grants_lock() and an ExclusiveLock on a queue name. We release the grants lock while
 * waiting for the name, because the name's holder may need the grants lock next, which would
 * deadlock.
 */
void
queue_lock_name_and_grants(const text *name)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE),
					   hash_queue_name(name), QUEUE_NAME_LOCK_SUBID);
	grants_lock();
	while (LockAcquire(&tag, ExclusiveLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
	{
		grants_unlock();
		(void) LockAcquire(&tag, ExclusiveLock, false, false);
		(void) LockRelease(&tag, ExclusiveLock, false);
		grants_lock();
	}
	AcceptInvalidationMessages();
}

/*
 * Acquire the locks needed to apply the specified settings. A single lock covers all settings that
 * link queues together. If each limit_name had its own lock, migrations that used the names in
 * different orders would deadlock.
 */
static void
lock_for_settings(const text *name, const QueueSettings *specified)
{
	if (!specified->isnull[SETTING_DEAD_LETTER_QUEUE] || !specified->isnull[SETTING_LIMIT_NAME])
		queue_lock_name_and_grants(name);
	else
		queue_lock_name(name, ExclusiveLock);
}

/* Return the named queue's ID, or 0 if there is no such queue. Requires spi_begin(). */
int32
queue_id_by_name(const text *name)
{
	static SpiStatement query = {.sql = "SELECT id FROM jobq_internal.queue WHERE name = $1",
								 .expected = SPI_OK_SELECT,
								 .nargs = 1,
								 .argtypes = {TEXTOID}};
	Datum value = PointerGetDatum(name);
	bool isnull;

	return spi_run(&query, &value, NULL) ? DatumGetInt32(spi_value(0, 1, &isnull)) : 0;
}

/* Get a text argument, raising 22004 if it is null. */
static text *
required_text_arg(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	arg_not_null(fcinfo, argno, argname);
	return PG_GETARG_TEXT_PP(argno);
}

/*
 * Look up the queue named "target" and store its ID in the dead_letter_queue setting. name and id
 * identify the queue being configured; id is 0 if it is being created. Acquires grants_lock(),
 * which also protects dead-letter routing. Requires spi_begin().
 *
 * Errors: 42704 if the target does not exist; 22023 if dead letters would be routed back to their
 * own queue, directly or indirectly.
 */
static void
set_dead_letter_queue(QueueSettings *settings, const text *target, const text *name, int32 id)
{
	static SpiStatement cycle_query = {
		.sql = "WITH RECURSIVE chain (id) AS ("
			   " SELECT $1 UNION"
			   " SELECT q.dead_letter_queue FROM chain c JOIN jobq_internal.queue q ON q.id = c.id"
			   " WHERE q.dead_letter_queue IS NOT NULL) "
			   "SELECT 1 FROM chain WHERE id = $2",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, INT4OID}};
	int32 target_id;
	Datum values[2];

	grants_lock();
	target_id = queue_id_by_name(target);
	if (target_id == 0 && text_equals(target, name))
		target_id = id;
	else if (target_id == 0)
		queue_not_found_error(target);
	if (target_id == id)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("queue \"%s\" cannot be its own dead-letter queue",
							   text_to_cstring(name))));
	queue_reject_commands(queue_by_id(target_id), "send dead jobs to");
	values[0] = Int32GetDatum(target_id);
	values[1] = Int32GetDatum(id);
	if (id != 0 && spi_run(&cycle_query, values, NULL) > 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("using \"%s\" as the dead-letter queue for \"%s\" would create a "
							   "cycle",
							   text_to_cstring(target), text_to_cstring(name)),
						errdetail("Dead jobs from queue \"%s\" are already routed to queue \"%s\".",
								  text_to_cstring(target), text_to_cstring(name))));
	settings->value[SETTING_DEAD_LETTER_QUEUE] = Int32GetDatum(target_id);
	settings->isnull[SETTING_DEAD_LETTER_QUEUE] = false;
}

/*
 * When the first queue is created, record this database as the origin of its jobs. This lets a
 * later copy detect that the jobs belong to the original.
 *
 * The database may first need a new identity, either because it was itself copied before it had any
 * queues, or because a test framework has truncated all tables. Requires spi_begin().
 */
static void
ensure_origin_row(void)
{
	static SpiStatement query = {
		.sql = "SELECT 1 FROM jobq_internal.origin UNION ALL SELECT 1 FROM jobq_internal.queue"
			   " LIMIT 1",
		.expected = SPI_OK_SELECT};
	static SpiStatement reset_identity = {
		.sql = "WITH other AS (DELETE FROM jobq_internal.identity WHERE db_oid <> $1)"
			   " INSERT INTO jobq_internal.identity SELECT gen_random_uuid(), $1"
			   " WHERE NOT EXISTS (SELECT FROM jobq_internal.identity WHERE db_oid = $1)",
		.expected = SPI_OK_INSERT,
		.nargs = 1,
		.argtypes = {OIDOID}};
	static SpiStatement insert_stmt = {.sql = "INSERT INTO jobq_internal.origin SELECT id"
											  " FROM jobq_internal.identity",
									   .expected = SPI_OK_INSERT};
	Datum db = ObjectIdGetDatum(MyDatabaseId);

	if (spi_run(&query, NULL, NULL) > 0)
		return;
	LockRelationOid(installation_table_oid(TABLE_ORIGIN), ShareRowExclusiveLock);
	if (spi_run(&query, NULL, NULL) > 0)
		return;
	spi_run(&reset_identity, &db, NULL);
	spi_run(&insert_stmt, NULL, NULL);
	id_save_high_water_marks();
}

/*
 * Check that the current user may enqueue to the dead-letter queue, since dead jobs are enqueued
 * there as new jobs. Raises 42501 if not, or 42704 if the queue does not exist.
 */
static void
check_dead_letter_privilege(const text *dead_letter_queue)
{
	if (dead_letter_queue && !privileges_is_admin())
		(void) privileges_require_queue(dead_letter_queue, PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE);
}

/*
 * If the settings include a limit_name, raise 42501 unless the role manages every queue that shares
 * that limit. Requires spi_begin().
 *
 * We compare hashes rather than names, because shared memory identifies a limit only by its hash,
 * and an attacker could construct a colliding name.
 */
static void
check_shared_limit_privilege(const QueueSettings *specified, Oid role)
{
	static SpiStatement shared_limit_query = {
		.sql = "SELECT id FROM jobq_internal.queue"
			   " WHERE hashtextextended(limit_name, 0) = hashtextextended($1, 0)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	Datum name = specified->value[SETTING_LIMIT_NAME];
	uint64 n =
		specified->isnull[SETTING_LIMIT_NAME] ? 0 : spi_run(&shared_limit_query, &name, NULL);
	bool isnull;

	for (uint64 i = 0; i < n; i++)
	{
		QueueInfo *queue = queue_by_id(DatumGetInt32(spi_value(i, 1, &isnull)));

		if ((privileges_for_role(queue, role) & (PRIVILEGE_MANAGE | PRIVILEGE_OWNER)) == 0)
			ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
							errmsg("permission denied for limit \"%s\"", TextDatumGetCString(name)),
							errhint("You need the \"manage\" privilege on every queue that shares "
									"this limit. Choose a different limit_name.")));
	}
}

/*
 * Run an INSERT or UPDATE that writes all of a queue's settings, and return the number of rows
 * affected. "format" is the SQL text, with one %s for the column list and another for the parameter
 * list. $1 is the queue name and $2 is its owner. Requires spi_begin().
 */
static uint64
write_queue(const char *format, int result, const text *name, const char *owner,
			const QueueSettings *settings)
{
	StringInfoData columns;
	StringInfoData parameters;
	Oid types[NUM_SETTINGS + 2] = {TEXTOID, TEXTOID};
	Datum values[NUM_SETTINGS + 2] = {PointerGetDatum(name), CStringGetTextDatum(owner)};
	char nulls[NUM_SETTINGS + 2] = {' ', ' '};

	initStringInfo(&columns);
	initStringInfo(&parameters);
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
	{
		appendStringInfo(&columns, ", %s", setting_info[s].name);
		appendStringInfo(&parameters, ", $%d", s + 3);
		types[s + 2] = setting_info[s].type;
		values[s + 2] = settings->value[s];
		nulls[s + 2] = settings->isnull[s] ? 'n' : ' ';
	}
	return spi_run_uncached(psprintf(format, columns.data, parameters.data), result,
							NUM_SETTINGS + 2, types, values, nulls);
}

/*
 * Raise 55000 if the new settings switch between ordered and parallel groups while the queue has
 * any groups, since the two modes store groups differently. If the switch is allowed, we hold a
 * lock that blocks the creation of groups until the end of the transaction. Requires spi_begin().
 */
static void
check_group_mode_change(const QueueSettings *settings, int32 id)
{
	static SpiStatement query = {
		.sql = "SELECT group_key FROM jobq_internal.job_group WHERE queue_id = $1 LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	QueueInfo *queue = queue_by_id(id);
	Datum value = Int32GetDatum(id);
	bool has_groups;
	bool isnull;

	if (queue == NULL || queue_is_parallel(queue) != settings->isnull[SETTING_GROUP_CONCURRENCY])
		return;
	/*
	 * Check before locking too, so that we don't block producers when we're going to fail anyway.
	 */
	has_groups = spi_run(&query, &value, NULL) > 0;
	if (!has_groups)
		(void) group_lock_queue(id, ExclusiveLock, true);
	if (has_groups || spi_run(&query, &value, NULL) > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot %s group_concurrency while queue \"%s\" contains grouped "
							   "jobs",
							   queue_is_parallel(queue) ? "remove" : "add", queue->name),
						errdetail("Group \"%s\" still has jobs.",
								  TextDatumGetCString(spi_value(0, 1, &isnull))),
						errhint("Wait for the grouped jobs to finish, or create a new queue.")));
}

/*
 * Arrange for a queue's new settings to be applied to waiting jobs and workers at commit. Call this
 * after write_queue() and spi_end().
 */
static void
propagate_settings_change(const text *name)
{
	static SpiStatement shared_limit_query = {.sql = "SELECT id FROM jobq_internal.queue"
													 " WHERE limit_name IS NOT NULL",
											  .expected = SPI_OK_SELECT};
	QueueInfo *queue;
	SpiScope scope;
	bool isnull;

	CommandCounterIncrement();
	queue = queue_by_name(name);
	cool_down_inherit(queue);

	/* Adding zero forces the dead job count to be checked against the new alert_dead setting. */
	xact_add_to_counter(queue, COUNT_DEAD, 0);
	/* A limit may have been raised, which can also affect other queues that share it. */
	xact_request_wake_all(queue);
	spi_begin(&scope);
	for (uint64 i = spi_run(&shared_limit_query, NULL, NULL); i > 0; i--)
	{
		QueueInfo *other = queue_by_id(DatumGetInt32(spi_value(i - 1, 1, &isnull)));

		if (other)
			xact_request_wake_all(other);
	}
	spi_end(&scope);
	group_recheck_all(queue);
}

static void
report_duplicate_queue(const text *name)
{
	ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
					errmsg("queue \"%s\" already exists", text_to_cstring(name)),
					errhint("Use on_conflict => 'keep' to leave the existing queue unchanged, or "
							"omit on_conflict to update its settings.")));
}

/*
 * Raise 55000 if a restore has loaded some of jobq's tables but not yet the queues. A new queue
 * could be assigned a restored queue's ID, and would inherit its jobs. Requires spi_begin().
 */
static void
check_no_restore_in_progress(void)
{
	static SpiStatement query = {.sql = "SELECT WHERE NOT EXISTS (SELECT FROM jobq_internal.origin"
										" JOIN jobq_internal.identity USING (id))"
										" AND (EXISTS (TABLE jobq_internal.announced_queue)"
										" OR EXISTS (TABLE jobq_internal.job)"
										" OR EXISTS (TABLE jobq_internal.dead_letter)"
										" OR EXISTS (TABLE jobq_internal.history))",
								 .expected = SPI_OK_SELECT};

	if (!installation_table_has_rows(TABLE_QUEUE, 0) && spi_run(&query, NULL, NULL) > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot create a queue while jobq is being restored"),
						errhint("Wait for the restore to finish, then call jobq.adopt().")));
}

/* Insert a new queue's row. Returns false if the name is taken. Requires spi_begin(). */
static bool
insert_queue(const text *name, const char *owner, const QueueSettings *settings,
			 QueueCommands commands, Oid role)
{
	check_shared_limit_privilege(settings, role);
	check_no_restore_in_progress();
	ensure_origin_row();
	/* A manual INSERT bypasses the name lock, so we can still get a conflict. */
	return write_queue(
			   psprintf("WITH q AS (INSERT INTO jobq_internal.queue (name, owner, commands%%s)"
						" VALUES ($1, $2, nullif(%d, 0)::\"char\"%%s)"
						" ON CONFLICT (name) DO NOTHING RETURNING id, created)"
						" INSERT INTO jobq_internal.announced_queue SELECT id, created,"
						" (SELECT id FROM jobq_internal.origin ORDER BY id IN (SELECT id"
						" FROM jobq_internal.identity) LIMIT 1) FROM q",
						commands),
			   SPI_OK_INSERT, name, owner, settings) > 0;
}

/*
 * _can_create_queue(queue): return true if the queue does not exist and the user may create queues.
 * Any role can call this, since it reveals nothing that the role couldn't learn by trying.
 *
 * The client libraries call this on every enqueue, so the common case is just a cache lookup.
 */
PG_FUNCTION_INFO_V1(jobq_can_create_queue);
Datum
jobq_can_create_queue(PG_FUNCTION_ARGS)
{
	(void) check_call_allowed("_can_create_queue", CALL_READS);
	PG_RETURN_BOOL(queue_find(required_text_arg(fcinfo, 0, "queue")) == NULL &&
				   privileges_may_create_queue(GetUserId()));
}

/*
 * Load a queue's settings, optionally locking its row, and return its ID. Raises 42704 if there is
 * no such queue. Requires spi_begin().
 */
static int32
load_queue_row(const text *name, bool lock, QueueSettings *settings)
{
	StringInfoData sql;
	Oid type = TEXTOID;
	Datum value = PointerGetDatum(name);
	bool isnull;
	int32 id;

	initStringInfo(&sql);
	appendStringInfoString(&sql, "SELECT id");
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
		appendStringInfo(&sql, ", %s", setting_info[s].name);
	appendStringInfo(&sql, " FROM jobq_internal.queue WHERE name = $1%s",
					 lock ? " FOR UPDATE" : "");
	if (spi_run_uncached(sql.data, SPI_OK_SELECT, 1, &type, &value, NULL) == 0)
		queue_not_found_error(name);
	id = DatumGetInt32(spi_value(0, 1, &isnull));
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
	{
		int16 length;
		bool byval;

		settings->value[s] = spi_value(0, s + 2, &settings->isnull[s]);
		get_typlenbyval(setting_info[s].type, &length, &byval);
		if (!settings->isnull[s])
			settings->value[s] = datumCopy(settings->value[s], byval, length);
	}
	return id;
}

/*
 * Return true if a queue with this name exists.
 *
 * Unless any_owner is true, raise 42501 if the queue belongs to an untrusted role, which could be
 * squatting on the name in order to read the current user's jobs. Having privileges on the queue
 * does not imply trust, because the owner can grant them to anyone.
 */
static bool
name_is_taken(const text *name, bool any_owner)
{
	QueueInfo *queue = queue_find(name);
	Oid owner;

	if (queue == NULL || any_owner)
		return queue != NULL;
	owner = role_ref_oid(queue->owner);
	if (!OidIsValid(owner) && !privileges_is_admin())
		ereport(
			ERROR,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("queue \"%s\" belongs to a role that no longer exists", text_to_cstring(name)),
			 errhint("The database owner can take it over by calling jobq.create_queue().")));
	if (OidIsValid(owner) && !has_privs_of_role(GetUserId(), owner) &&
		!has_privs_of_role(owner, ROLE_PG_DATABASE_OWNER))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("queue \"%s\" belongs to another role", text_to_cstring(name)),
						errdetail("The owner can read and modify every job in the queue."),
						errhint("Choose another name. If you trust the owner, pass "
								"on_conflict => 'keep' to use the queue as is, or change it "
								"with jobq.alter_queue().")));
	return true;
}

/* Return true if a and b have a different limit_name, concurrency limit or rate limit. */
static bool
shared_limits_changed(const QueueSettings *a, const QueueSettings *b)
{
	for (QueueSettingId s = SETTING_CONCURRENCY; s <= SETTING_RATE_BURST; s++)
		if (!queue_setting_equal(a, b, s))
			return true;
	return !queue_setting_equal(a, b, SETTING_LIMIT_NAME);
}

/* Return true if going from settings a to b changes a group limit that may be in effect. */
static bool
group_limits_changed(const QueueSettings *a, const QueueSettings *b)
{
	return (!a->isnull[SETTING_GROUP_CONCURRENCY] &&
			!queue_setting_equal(a, b, SETTING_GROUP_CONCURRENCY)) ||
		   (!a->isnull[SETTING_GROUP_RATE_LIMIT] &&
			!queue_setting_equal(a, b, SETTING_GROUP_RATE_LIMIT)) ||
		   !queue_setting_equal(a, b, SETTING_GROUP_RATE_INTERVAL) ||
		   (!a->isnull[SETTING_ISOLATE_ABOVE] && !queue_setting_equal(a, b, SETTING_ISOLATE_ABOVE));
}

static bool
any_setting_specified(const QueueSettings *specified)
{
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
		if (!specified->isnull[s])
			return true;
	return false;
}

/*
 * Apply the specified settings to a queue, and reset those listed in "reset" (which may be NULL).
 * The caller must have called check_dead_letter_privilege() and lock_for_settings().
 */
static void
alter_queue_internal(const text *name, const QueueSettings *specified,
					 const text *dead_letter_queue, ArrayType *reset)
{
	QueueSettings old_settings;
	QueueSettings settings;
	SpiScope scope;
	int32 id;
	bool recheck_groups;

	(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	spi_begin(&scope);
	id = load_queue_row(name, true, &old_settings);
	settings = old_settings;
	queue_settings_apply(&settings, specified);
	if (reset)
		queue_settings_reset(&settings, specified, reset);
	queue_settings_validate(&settings);
	queue_settings_check_applicable(specified, &settings);
	if (shared_limits_changed(&old_settings, &settings))
		check_shared_limit_privilege(&settings, scope.userid);
	check_group_mode_change(&settings, id);
	if (dead_letter_queue)
		set_dead_letter_queue(&settings, dead_letter_queue, name, id);
	(void) write_queue("UPDATE jobq_internal.queue SET (name%s) = ROW($1%s)"
					   " WHERE name = $1",
					   SPI_OK_UPDATE, name, "", &settings);
	recheck_groups = group_limits_changed(&old_settings, &settings); /* must precede spi_end() */
	spi_end(&scope);
	propagate_settings_change(name);
	xact_record_limit_change();
	if (recheck_groups)
		group_recheck_after_commit(queue_by_name(name));
}

/* Tell the user if a command queue cannot reach the concurrency that they have asked for. */
static void
report_command_concurrency(const QueueInfo *queue, const QueueSettings *specified)
{
	bool is_scheduled = queue->commands == COMMANDS_SCHEDULED;
	int limit;

	if (!queue->commands || specified->isnull[SETTING_CONCURRENCY])
		return;
	limit = is_scheduled ? 1 : command_slot_capacity().one_off_limit;
	if (DatumGetInt32(specified->value[SETTING_CONCURRENCY]) > limit)
		ereport(NOTICE, (errmsg("queue \"%s\" can run at most %d of its commands at a time",
								queue->name, limit),
						 is_scheduled ? errdetail("A scheduled command's runs never overlap.")
									  : errhint("%s", command_slot_advice())));
}

/*
 * Return true if applying these settings would change the existing queue. Acquires no locks.
 *
 * If the user cannot see the queue, treat every specified setting as a change, so that the result
 * cannot be used to probe the stored values.
 */
static bool
queue_needs_update(const text *name, const QueueSettings *specified, const text *dead_letter_queue,
				   ArrayType *reset)
{
	QueueSettings wanted;
	QueueSettings stored;
	SpiScope scope;
	bool differs = false;

	if (!any_setting_specified(specified) && reset == NULL)
		return false;
	if (privileges_for_role(queue_by_name(name), GetUserId()) == 0)
		return true;
	spi_begin(&scope);
	(void) load_queue_row(name, false, &stored);
	wanted = stored;
	queue_settings_apply(&wanted, specified);
	if (reset)
		queue_settings_reset(&wanted, specified, reset);
	if (dead_letter_queue)
		wanted.value[SETTING_DEAD_LETTER_QUEUE] =
			Int32GetDatum(queue_id_by_name(dead_letter_queue));
	for (QueueSettingId s = 0; s < NUM_SETTINGS && !differs; s++)
		differs = !queue_setting_equal(&wanted, &stored, s);
	if (!differs)
		queue_settings_check_applicable(specified, &stored);
	spi_end(&scope);
	return differs;
}

/*
 * Create a queue, using defaults for any unspecified settings. Returns false if the queue turns out
 * to exist already. The caller must have called check_dead_letter_privilege() and
 * lock_for_settings().
 */
static bool
create_queue_internal(const text *name, const QueueSettings *specified,
					  const text *dead_letter_queue, ArrayType *reset, QueueCommands commands)
{
	char *owner = GetUserNameFromId(GetUserId(), false);
	QueueSettings settings;
	SpiScope scope;
	bool created;

	queue_settings_set_defaults(&settings);
	queue_settings_apply(&settings, specified);
	if (reset)
		queue_settings_reset(&settings, specified, reset); /* just to validate the names */
	queue_settings_validate(&settings);
	queue_settings_check_applicable(specified, &settings);
	spi_begin(&scope);
	if (dead_letter_queue)
		set_dead_letter_queue(&settings, dead_letter_queue, name, 0);
	created = insert_queue(name, owner, &settings, commands, scope.userid);
	spi_end(&scope);
	if (created && !settings.isnull[SETTING_LIMIT_NAME])
		propagate_settings_change(name);
	return created;
}

/*
 * Create a queue for the current user's SQL commands. The caller must have called xact_call_begin()
 * and locked the name. Raises 42710 if the name is taken.
 */
QueueInfo *
queue_create_for_commands(const text *name, const QueueSettings *specified, QueueCommands commands)
{
	if (!create_queue_internal(name, specified, NULL, NULL, commands))
		report_duplicate_queue(name);
	xact_record_queue_create(queue_by_name(name));
	return queue_by_name(name);
}

/* Get the array of setting names to reset, or NULL if it is null or empty. */
static ArrayType *
get_reset_arg(FunctionCallInfo fcinfo, int argno)
{
	ArrayType *names = PG_ARGISNULL(argno) ? NULL : PG_GETARG_ARRAYTYPE_P(argno);

	return names && ARR_NDIM(names) > 0 ? names : NULL;
}

/* Parse create_queue()'s on_conflict argument. Null means update the specified settings. */
static OnConflict
get_on_conflict_arg(FunctionCallInfo fcinfo, int argno)
{
	char *value;

	if (PG_ARGISNULL(argno))
		return CONFLICT_REPLACE;
	value = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(value, "keep") == 0)
		return CONFLICT_KEEP;
	if (strcmp(value, "error") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for on_conflict: \"%s\"", value),
						errhint("Valid values are \"keep\" and \"error\". Omit on_conflict to "
								"update an existing queue's settings.")));
	return CONFLICT_ERROR;
}

/*
 * create_queue(queue, settings, on_conflict, reset): create a queue.
 *
 * Returns false if the queue already exists. In that case, unless on_conflict is 'keep', we update
 * it as alter_queue() would, and take it over if it is orphaned.
 *
 * Errors: 22004 or 22023 for an invalid argument; 42704 for an unknown dead_letter_queue; 42501 for
 * insufficient privileges on dead_letter_queue, limit_name or the existing queue; 42501 if another
 * role owns the queue and on_conflict is not 'keep'; 42710 if the queue exists and on_conflict is
 * 'error'.
 */
PG_FUNCTION_INFO_V1(jobq_create_queue);
Datum
jobq_create_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("create_queue", CALL_WRITES);
	text *name = optional_text_arg(fcinfo, 0);
	OnConflict on_conflict = get_on_conflict_arg(fcinfo, NUM_SETTINGS + 1);
	ArrayType *reset = get_reset_arg(fcinfo, NUM_SETTINGS + 2);
	bool keep_existing = on_conflict == CONFLICT_KEEP;
	QueueSettings specified;
	text *dead_letter_queue;
	bool created;

	(void) queue_settings_check_name(name, "queue");
	queue_settings_from_args(fcinfo, &specified, &dead_letter_queue);
	check_dead_letter_privilege(dead_letter_queue);

	/*
	 * Applications call create_queue() inside their own transactions, so avoid taking locks if
	 * nothing would change.
	 */
	if (on_conflict != CONFLICT_ERROR && name_is_taken(name, keep_existing))
	{
		if (keep_existing || (!orphan_can_take_over_queue(name) &&
							  !queue_needs_update(name, &specified, dead_letter_queue, reset)))
			PG_RETURN_BOOL(false);
		(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	}
	xact_call_begin(db);
	lock_for_settings(name, &specified);
	created = !name_is_taken(name, keep_existing) &&
			  create_queue_internal(name, &specified, dead_letter_queue, reset, COMMANDS_NONE);
	if (created)
		xact_record_queue_create(queue_by_name(name));
	if (!created && on_conflict == CONFLICT_ERROR)
		report_duplicate_queue(name);
	if (!keep_existing && orphan_can_take_over_queue(name))
		orphan_take_over_queue(name);
	if (!created && !keep_existing &&
		queue_needs_update(name, &specified, dead_letter_queue, reset))
		alter_queue_internal(name, &specified, dead_letter_queue, reset);
	xact_call_end(false);
	PG_RETURN_BOOL(created);
}

/*
 * alter_queue(queue, settings, reset): change a queue's settings. A null argument leaves its
 * setting unchanged. Settings listed in reset revert to their defaults.
 *
 * Errors: same as create_queue(), plus 42501 or 42704 for the queue, and 22023 if reset lists a
 * setting that is unknown or is also being set.
 */
PG_FUNCTION_INFO_V1(jobq_alter_queue);
Datum
jobq_alter_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("alter_queue", CALL_WRITES);
	text *name = required_text_arg(fcinfo, 0, "queue");
	ArrayType *reset = get_reset_arg(fcinfo, NUM_SETTINGS + 1);
	QueueSettings specified;
	text *dead_letter_queue;

	queue_settings_from_args(fcinfo, &specified, &dead_letter_queue);
	(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	if (!any_setting_specified(&specified) && reset == NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("no changes specified for queue \"%s\"", text_to_cstring(name)),
						errhint("Passing NULL leaves a setting unchanged. To remove a limit, reset "
								"it, for example with reset => '{concurrency}'.")));
	check_dead_letter_privilege(dead_letter_queue);
	xact_call_begin(db);
	lock_for_settings(name, &specified);
	alter_queue_internal(name, &specified, dead_letter_queue, reset);
	xact_call_end(false);
	report_command_concurrency(queue_by_name(name), &specified);
	PG_RETURN_VOID();
}

/*
 * rename_queue(queue, new_name): rename a queue. Since this takes up a new name, the user must also
 * be allowed to create queues.
 *
 * Errors: 42501 or 42704 for the queue; 42710 if new_name is taken; 22004 or 22023 for an invalid
 * name.
 */
PG_FUNCTION_INFO_V1(jobq_rename_queue);
Datum
jobq_rename_queue(PG_FUNCTION_ARGS)
{
	static SpiStatement rename = {.sql = "UPDATE jobq_internal.queue SET name = $2 WHERE name = $1",
								  .expected = SPI_OK_UPDATE,
								  .nargs = 2,
								  .argtypes = {TEXTOID, TEXTOID}};
	static SpiStatement rename_in_schedules = {
		.sql = "UPDATE jobq_internal.schedule SET queue = $2, version = version + 1"
			   " WHERE queue = $1",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 2,
		.argtypes = {TEXTOID, TEXTOID}};
	DbSlot *db = check_call_allowed("rename_queue", CALL_WRITES);
	text *name = required_text_arg(fcinfo, 0, "queue");
	text *new_name = optional_text_arg(fcinfo, 1);
	bool ascending;
	Datum values[2];
	SpiScope scope;

	(void) queue_settings_check_name(new_name, "new_name");
	(void) privileges_require_queue(name, PRIVILEGE_OWNER);
	if (!privileges_may_create_queue(GetUserId()))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to rename queue \"%s\"", text_to_cstring(name)),
						errhint("Renaming a queue also requires the EXECUTE privilege on "
								"jobq.create_queue().")));
	xact_call_begin(db);
	/* Lock the names in hash order, so that concurrent renames cannot deadlock. */
	ascending = hash_queue_name(name) < hash_queue_name(new_name);
	queue_lock_name(ascending ? name : new_name, ExclusiveLock);
	queue_lock_name(ascending ? new_name : name, ExclusiveLock);
	queue_reject_commands(privileges_require_queue(name, PRIVILEGE_OWNER), "rename");
	spi_begin(&scope);
	if (queue_id_by_name(name) == 0)
		queue_not_found_error(name);
	if (queue_id_by_name(new_name) != 0)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("cannot rename queue \"%s\": queue \"%s\" already exists",
							   text_to_cstring(name), text_to_cstring(new_name))));
	values[0] = PointerGetDatum(name);
	values[1] = PointerGetDatum(new_name);
	spi_run(&rename_in_schedules, values, NULL);
	spi_run(&rename, values, NULL);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * Record who paused a queue (or a group, if group_key is not NULL), when and why. An existing
 * record is replaced only if a reason is given. Requires spi_begin().
 */
void
record_pause(int32 queue_id, const text *group_key, const char *actor, const text *reason)
{
	static SpiStatement insert_stmt = {
		.sql = "INSERT INTO jobq_internal.pause AS p (queue_id, group_key, since, paused_by,"
			   " reason) VALUES ($1, coalesce($2, ''), $3, $4, $5)"
			   " ON CONFLICT (queue_id, group_key) DO UPDATE SET since = excluded.since,"
			   " paused_by = excluded.paused_by, reason = excluded.reason"
			   " WHERE excluded.reason IS NOT NULL",
		.expected = SPI_OK_INSERT,
		.nargs = 5,
		.argtypes = {INT4OID, TEXTOID, TIMESTAMPTZOID, TEXTOID, TEXTOID}};
	Datum values[] = {Int32GetDatum(queue_id), PointerGetDatum(group_key),
					  TimestampTzGetDatum(clock_now()), CStringGetTextDatum(actor),
					  PointerGetDatum(reason)};
	char nulls[] = {' ', group_key ? ' ' : 'n', ' ', ' ', reason ? ' ' : 'n'};

	(void) spi_run(&insert_stmt, values, nulls);
}

/* Delete the row written by record_pause(). Requires spi_begin(). */
void
delete_pause_record(int32 queue_id, const text *group_key)
{
	static SpiStatement delete_stmt = {.sql =
										   "DELETE FROM jobq_internal.pause"
										   " WHERE queue_id = $1 AND group_key = coalesce($2, '')",
									   .expected = SPI_OK_DELETE,
									   .nargs = 2,
									   .argtypes = {INT4OID, TEXTOID}};
	Datum values[] = {Int32GetDatum(queue_id), PointerGetDatum(group_key)};

	(void) spi_run(&delete_stmt, values, group_key ? NULL : " n");
}

/* Common code for pause_queue and resume_queue. */
static void
set_queue_paused(DbSlot *db, const text *name, bool paused, const text *reason)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.queue SET paused = $2 WHERE name = $1 AND paused <> $2",
		.expected = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {TEXTOID, BOOLOID}};
	const char *actor = describe_actor(GetUserId());
	SpiScope scope;
	Datum values[2];
	int32 id;

	(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	xact_call_begin(db);
	queue_lock_name(name, ExclusiveLock);
	(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	spi_begin(&scope);
	id = queue_id_by_name(name);
	if (id == 0)
		queue_not_found_error(name);
	values[0] = PointerGetDatum(name);
	values[1] = BoolGetDatum(paused);
	spi_run(&update, values, NULL);
	if (paused)
		record_pause(id, NULL, actor, reason);
	else
		delete_pause_record(id, NULL);
	spi_end(&scope);
	xact_record_limit_change();
	if (!paused)
	{
		cool_down_end(queue_by_name(name), NULL);
		rate_clear_debt(queue_by_name(name));
		xact_request_wake_all(queue_by_name(name));
	}
	xact_call_end(false);
}

/*
 * pause_queue(queue, reason): stop workers from claiming a queue's jobs. This affects dequeues that
 * start after we commit; active jobs keep running. Pausing a paused queue is not an error.
 *
 * Errors: 42501 or 42704 for the queue; 22004 for a null queue name; 22023 for an invalid reason.
 */
PG_FUNCTION_INFO_V1(jobq_pause_queue);
Datum
jobq_pause_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("pause_queue", CALL_WRITES);
	text *name = required_text_arg(fcinfo, 0, "queue");

	set_queue_paused(db, name, true, arg_text(fcinfo, 1, "reason", MAX_PAUSE_REASON_BYTES));
	PG_RETURN_VOID();
}

/*
 * resume_queue(queue): resume a paused queue. This also ends any cool-down, and forgives any usage
 * in excess of the rate limit.
 */
PG_FUNCTION_INFO_V1(jobq_resume_queue);
Datum
jobq_resume_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("resume_queue", CALL_WRITES);

	set_queue_paused(db, required_text_arg(fcinfo, 0, "queue"), false, NULL);
	PG_RETURN_VOID();
}
