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
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* The objsubid of locks on the names of queues. Other files use other numbers. */
#define QUEUE_NAME_LOCK_SUBID 1

#define MAX_PAUSE_REASON_BYTES 1000 /* bytes */

/* If two names have the same hash, their transactions only wait for each other. */
static uint32
name_hash(const text *name)
{
	return hash_bytes((const unsigned char *) VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name));
}

/*
 * Locks the name of a queue until the transaction ends. A function that changes the queue takes
 * ExclusiveLock. One that only needs the queue to stay as it is takes ShareLock.
 */
void
queue_lock_name(const text *name, LOCKMODE mode)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE), name_hash(name), QUEUE_NAME_LOCK_SUBID,
					   mode);
}

/*
 * Takes grants_lock(), and the name of a queue with ExclusiveLock. Does not hold the former while
 * it waits for the name, because the transaction that has changed the queue may need it next.
 */
void
queue_lock_name_and_grants(const text *name)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE), name_hash(name),
					   QUEUE_NAME_LOCK_SUBID);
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
 * Takes the locks for giving a queue these settings. All settings that connect it with other queues
 * have one lock. With a lock for each limit_name, migrations that name them in different orders
 * would deadlock.
 */
static void
lock_for_settings(const text *name, const QueueSettings *specified)
{
	if (!specified->isnull[SETTING_DEAD_LETTER_QUEUE] || !specified->isnull[SETTING_LIMIT_NAME])
		queue_lock_name_and_grants(name);
	else
		queue_lock_name(name, ExclusiveLock);
}

/* Returns the id of a queue, or 0 if there is none. Needs spi_begin(). */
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

/* Returns a text argument, or NULL. */
static text *
optional_text_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? NULL : PG_GETARG_TEXT_PP(argno);
}

/* Returns the name of a queue that must exist. Raises 22004 if it is null. */
static text *
required_text_arg(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	arg_not_null(fcinfo, argno, argname);
	return PG_GETARG_TEXT_PP(argno);
}

/*
 * Sets dead_letter_queue to the id of the queue target. name and id are those of the queue whose
 * settings these are; id is 0 if it does not exist yet. Locks the routes of dead letters. Needs
 * spi_begin().
 *
 * Errors: 42704 if there is no queue target; 22023 if dead letters would return to their own queue,
 * directly or through other queues.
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
 * Makes this database the origin of its jobs when it gets its first queue. So a copy of it can see
 * that the jobs belong to the original. If this database is itself a copy, made before there was a
 * queue, or if a test tool has emptied all tables, it first gets an identity of its own. Needs
 * spi_begin().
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
 * Raises 42501 if the current user may not enqueue to the dead letter queue, because dead letters
 * become new jobs there. Raises 42704 if there is no such queue.
 */
static void
check_dead_letter_privilege(const text *dead_letter_queue)
{
	if (dead_letter_queue && !privileges_is_admin())
		(void) privileges_require_queue(dead_letter_queue, PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE);
}

/*
 * Raises 42501 if the settings name a limit that other queues share, and the role does not manage
 * all of them. Needs spi_begin().
 *
 * Shared memory knows a limit only by the hash of its name, and a role can construct another name
 * with the same hash. So this compares the hashes.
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
 * Writes all settings of a queue. The format of the statement has two %s, for the columns and their
 * parameters. $1 is the name of the queue, and $2 its owner. Returns the number of rows that the
 * statement has changed. Needs spi_begin().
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
 * Raises 55000 if the settings make the groups of a queue parallel, or ordered, while it has some.
 * Their rows would not fit. Until the transaction ends, commits that add the first job of a group
 * wait. Needs spi_begin().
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
	/* A call that must fail anyway does not make producers queue behind it. */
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
 * Makes the commit apply the new settings of a queue to what waits already. Call this after
 * write_queue() and spi_end().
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
	xact_add_count(queue, COUNT_DEAD, 0); /* it may already have more than its new alert_dead */
	xact_request_wake_all(queue);         /* a limit may have room now, also in other queues */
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
 * Raises 55000 if a restore has brought rows, but not yet its queues. A new queue would get the id
 * of one of them, and so its jobs. Needs spi_begin().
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

/* Inserts the row of a new queue. Returns false if there is one of this name. Needs spi_begin(). */
static bool
insert_queue(const text *name, const char *owner, const QueueSettings *settings, Oid role)
{
	check_shared_limit_privilege(settings, role);
	check_no_restore_in_progress();
	ensure_origin_row();
	/* An INSERT by hand may have added a queue of this name in the meantime. */
	return write_queue("WITH q AS (INSERT INTO jobq_internal.queue (name, owner%s)"
					   " VALUES ($1, $2%s) ON CONFLICT (name) DO NOTHING RETURNING id, created)"
					   " INSERT INTO jobq_internal.announced_queue SELECT id, created,"
					   " (SELECT id FROM jobq_internal.origin ORDER BY id IN (SELECT id"
					   " FROM jobq_internal.identity) LIMIT 1) FROM q",
					   SPI_OK_INSERT, name, owner, settings) > 0;
}

/*
 * _can_create_queue(queue): returns true if there is no such queue, and the user may create queues.
 * Every role may call it, because it tells a role only what it could find out by trying.
 *
 * The libraries call it with each enqueue, so the usual case only looks into the cache.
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
 * Reads the settings of a queue and, with lock, locks its row. Returns the id. Raises 42704 if
 * there is no such queue. Needs spi_begin().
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
 * Returns true if a queue has this name. Unless any_owner is set, raises 42501 if it belongs to a
 * role that the current user need not trust. That role may have taken the name in order to read the
 * user's jobs. Privileges on the queue prove nothing, because its owner can grant them to any role.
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
						errhint("Choose another name. If you trust the owner, use "
								"on_conflict => 'keep', or jobq.alter_queue().")));
	return true;
}

/* Returns true if two lists differ in a setting that queues with the same limit_name share. */
static bool
shared_limits_changed(const QueueSettings *a, const QueueSettings *b)
{
	for (QueueSettingId s = SETTING_CONCURRENCY; s <= SETTING_RATE_BURST; s++)
		if (!queue_setting_equal(a, b, s))
			return true;
	return !queue_setting_equal(a, b, SETTING_LIMIT_NAME);
}

/* Returns true if the groups can have a limit by the settings a, which b changes. */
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
 * Gives a queue the settings of a call, and the defaults of those in reset, which can be NULL. The
 * caller has called check_dead_letter_privilege() and lock_for_settings().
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
	recheck_groups =
		group_limits_changed(&old_settings, &settings); /* spi_end() frees their values */
	spi_end(&scope);
	propagate_settings_change(name);
	xact_record_limit_change();
	if (recheck_groups)
		group_recheck_after_commit(queue_by_name(name));
}

/*
 * Returns true if an existing queue lacks some of the given settings. Takes no lock. A user who
 * cannot see the queue must not learn its settings by trying, so it then lacks all of them.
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
 * Creates a queue with the given settings, and the defaults for all others. Returns false if it
 * exists after all. The caller has called check_dead_letter_privilege() and lock_for_settings().
 */
static bool
create_queue_internal(const text *name, const QueueSettings *specified,
					  const text *dead_letter_queue, ArrayType *reset)
{
	char *owner = GetUserNameFromId(GetUserId(), false);
	QueueSettings settings;
	SpiScope scope;
	bool created;

	queue_settings_set_defaults(&settings);
	queue_settings_apply(&settings, specified);
	if (reset)
		queue_settings_reset(&settings, specified, reset); /* only checks the names */
	queue_settings_validate(&settings);
	queue_settings_check_applicable(specified, &settings);
	spi_begin(&scope);
	if (dead_letter_queue)
		set_dead_letter_queue(&settings, dead_letter_queue, name, 0);
	created = insert_queue(name, owner, &settings, scope.userid);
	spi_end(&scope);
	if (created && !settings.isnull[SETTING_LIMIT_NAME])
		propagate_settings_change(name);
	return created;
}

/* Reads the names of the settings to reset. Returns NULL if there are none. */
static ArrayType *
get_reset_arg(FunctionCallInfo fcinfo, int argno)
{
	ArrayType *names = PG_ARGISNULL(argno) ? NULL : PG_GETARG_ARRAYTYPE_P(argno);

	return names && ARR_NDIM(names) > 0 ? names : NULL;
}

/* Reads on_conflict of create_queue(). null replaces the settings that the call names. */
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
 * create_queue(queue, settings, on_conflict, reset): creates a queue. Returns false if the queue
 * exists already. Unless on_conflict is 'keep', it is then changed as by alter_queue(), and taken
 * over if it is orphaned.
 *
 * Errors: 22004, 22023 bad argument; 42704 unknown dead_letter_queue; 42501 dead_letter_queue,
 * limit_name or the queue to change; 42501 the queue of another role, except with on_conflict =>
 * 'keep'; 42710 the queue exists, with on_conflict => 'error'.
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

	/* Applications call this in their transactions, so it takes no lock if nothing changes. */
	if (on_conflict != CONFLICT_ERROR && name_is_taken(name, keep_existing))
	{
		if (keep_existing || (!orphan_can_take_over(name) &&
							  !queue_needs_update(name, &specified, dead_letter_queue, reset)))
			PG_RETURN_BOOL(false);
		(void) privileges_require_queue(name, PRIVILEGE_MANAGE);
	}
	xact_call_begin(db);
	lock_for_settings(name, &specified);
	created = !name_is_taken(name, keep_existing) &&
			  create_queue_internal(name, &specified, dead_letter_queue, reset);
	if (created)
		xact_record_queue_create(queue_by_name(name));
	if (!created && on_conflict == CONFLICT_ERROR)
		report_duplicate_queue(name);
	if (!keep_existing && orphan_can_take_over(name))
		orphan_take_over(name);
	if (!created && !keep_existing &&
		queue_needs_update(name, &specified, dead_letter_queue, reset))
		alter_queue_internal(name, &specified, dead_letter_queue, reset);
	xact_call_end(false);
	PG_RETURN_BOOL(created);
}

/*
 * alter_queue(queue, settings, reset): changes settings of a queue. null leaves a setting as it is.
 * reset names the settings to put back to their defaults.
 *
 * Errors: those of create_queue(); 42501, 42704 queue; 22023 if reset has an unknown setting, or
 * one that is also given.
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
	PG_RETURN_VOID();
}

/*
 * rename_queue(queue, new_name): renames a queue. Nothing else about it changes. The queue takes a
 * new name, so the user must be allowed to create queues.
 *
 * Errors: 42501, 42704 queue; 42710 new_name exists; 22004, 22023 bad name.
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
	ascending = name_hash(name) < name_hash(new_name); /* so that two renames cannot deadlock */
	queue_lock_name(ascending ? name : new_name, ExclusiveLock);
	queue_lock_name(ascending ? new_name : name, ExclusiveLock);
	(void) privileges_require_queue(name, PRIVILEGE_OWNER);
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
 * Notes which role has paused a queue, or one of its groups if group_key is not NULL, when and why.
 * If it was noted before, only a new reason counts. Needs spi_begin().
 */
void
record_pause(int32 queue_id, const text *group_key, const char *role, const text *reason)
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
					  TimestampTzGetDatum(clock_now()), CStringGetTextDatum(role),
					  PointerGetDatum(reason)};
	char nulls[] = {' ', group_key ? ' ' : 'n', ' ', ' ', reason ? ' ' : 'n'};

	(void) spi_run(&insert_stmt, values, nulls);
}

/* Forgets what record_pause() has noted. Needs spi_begin(). */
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

/* Does the work of pause_queue and resume_queue. */
static void
set_queue_paused(DbSlot *db, const text *name, bool paused, const text *reason)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.queue SET paused = $2 WHERE name = $1 AND paused <> $2",
		.expected = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {TEXTOID, BOOLOID}};
	const char *role = GetUserNameFromId(GetUserId(), false);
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
		record_pause(id, NULL, role, reason);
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
 * pause_queue(queue, reason): stops workers from taking jobs of a queue. This applies to each
 * dequeue that begins after the commit. Active jobs continue. Pausing a queue twice is not an
 * error. Errors: 42501, 42704 queue; 22004; 22023 reason.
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

/* resume_queue(queue): ends the pause and the cool-down of a queue, and clears its debts. */
PG_FUNCTION_INFO_V1(jobq_resume_queue);
Datum
jobq_resume_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("resume_queue", CALL_WRITES);

	set_queue_paused(db, required_text_arg(fcinfo, 0, "queue"), false, NULL);
	PG_RETURN_VOID();
}
