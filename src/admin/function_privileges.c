/*-------------------------------------------------------------------------
 *
 * function_privileges.c
 *		The functions and views that each queue privilege needs.
 *
 * A queue privilege is enqueue, consume or manage, and jobq checks it. An SQL privilege is USAGE on
 * the schema, EXECUTE on a function or SELECT on a view, and the server checks it. With a queue
 * privilege, grant_queue() also grants the SQL privileges on the objects that are listed here. A
 * new SQL function or view for such roles needs a line in `objects`.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "nodes/pg_list.h"
#include "storage/lmgr.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "admin/function_privileges.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

#define READING (PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)

/*
 * The functions, procedures and views that need a queue privilege. Any one of the listed privileges
 * is enough, and 0 means that the role must own a queue. With PRIVILEGE_ENQUEUE, some functions
 * work only for the jobs that the role has enqueued.
 */
static const struct
{
	const char *name;
	uint32 privileges;
} objects[] = {
	/* functions and procedures */
	{"enqueue", PRIVILEGE_ENQUEUE},
	{"enqueue_many", PRIVILEGE_ENQUEUE},
	{"_enqueue", PRIVILEGE_ENQUEUE},
	{"_enqueue_relayed", PRIVILEGE_ENQUEUE},
	{"open_batch", PRIVILEGE_ENQUEUE},
	{"close_batch", PRIVILEGE_ENQUEUE},
	{"rerun", PRIVILEGE_ENQUEUE},
	{"dequeue", PRIVILEGE_CONSUME},
	{"dequeue_any", PRIVILEGE_CONSUME},
	{"_dequeue_any", PRIVILEGE_CONSUME},
	{"complete", PRIVILEGE_CONSUME},
	{"ack", PRIVILEGE_CONSUME},
	{"fail", PRIVILEGE_CONSUME},
	{"nack", PRIVILEGE_CONSUME},
	{"release", PRIVILEGE_CONSUME},
	{"extend", PRIVILEGE_CONSUME},
	{"complete_many", PRIVILEGE_CONSUME},
	{"_complete_many", PRIVILEGE_CONSUME},
	{"fail_many", PRIVILEGE_CONSUME},
	{"release_many", PRIVILEGE_CONSUME},
	{"extend_many", PRIVILEGE_CONSUME},
	{"complete_and_dequeue", PRIVILEGE_CONSUME},
	{"progress", PRIVILEGE_CONSUME},
	{"set_cost", PRIVILEGE_CONSUME},
	{"cool_down", PRIVILEGE_CONSUME},
	{"log", PRIVILEGE_CONSUME},
	{"step", PRIVILEGE_CONSUME},
	{"suspend", PRIVILEGE_CONSUME},
	{"spawn", PRIVILEGE_CONSUME},
	{"await", PRIVILEGE_CONSUME},
	{"assert_lease", PRIVILEGE_CONSUME},
	{"wait", PRIVILEGE_CONSUME},
	{"wait_any", PRIVILEGE_CONSUME},
	{"report_worker", PRIVILEGE_CONSUME},
	{"fence", PRIVILEGE_CONSUME},
	{"once", PRIVILEGE_CONSUME},
	{"once_done", PRIVILEGE_CONSUME},
	{"alter_queue", PRIVILEGE_MANAGE},
	{"pause_queue", PRIVILEGE_MANAGE},
	{"resume_queue", PRIVILEGE_MANAGE},
	{"purge_queue", PRIVILEGE_MANAGE},
	{"cancel", PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE},
	{"signal", PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE},
	{"alter_job", PRIVILEGE_MANAGE},
	{"reschedule", PRIVILEGE_MANAGE},
	{"run_now", PRIVILEGE_MANAGE},
	{"delete_jobs", PRIVILEGE_MANAGE},
	{"redrive", PRIVILEGE_MANAGE},
	{"redrive_errors", PRIVILEGE_MANAGE},
	{"alter_group", PRIVILEGE_MANAGE},
	{"pause_group", PRIVILEGE_MANAGE},
	{"resume_group", PRIVILEGE_MANAGE},
	{"unblock_group", PRIVILEGE_MANAGE},
	{"set_handler", PRIVILEGE_MANAGE},
	{"drop_handler", PRIVILEGE_MANAGE},
	{"schedule", PRIVILEGE_MANAGE},
	{"unschedule", PRIVILEGE_MANAGE},
	{"schedule_next", PRIVILEGE_MANAGE},
	{"run_schedule", PRIVILEGE_MANAGE},
	{"pause_schedule", PRIVILEGE_MANAGE},
	{"resume_schedule", PRIVILEGE_MANAGE},
	{"end_leases", PRIVILEGE_MANAGE},
	{"job", PRIVILEGES_GRANTED},
	{"job_log", PRIVILEGES_GRANTED},
	{"batch", PRIVILEGES_GRANTED},
	{"members", PRIVILEGES_GRANTED},
	{"explain_job", PRIVILEGES_GRANTED},
	{"list_jobs", READING},
	{"list_groups", READING},
	{"job_stats", READING},
	{"timeline", PRIVILEGES_GRANTED},
	{"list_errors", READING},
	{"search", READING},
	{"job_reasons", PRIVILEGES_GRANTED},
	{"queue_reasons", READING},
	{"problems", READING},
	{"wait_job", PRIVILEGES_GRANTED},
	{"events", READING},
	{"_joining", PRIVILEGES_GRANTED},
	{"_long_backlogs", READING},
	{"_lease_counts", READING},
	{"_reported_workers", READING},
	{"_state_in_queue", READING},
	{"test_clock", PRIVILEGES_GRANTED},
	{"test_settle", PRIVILEGES_GRANTED},
	{"_next_start", PRIVILEGES_GRANTED},
	{"wait_idle", PRIVILEGES_GRANTED},
	{"clock", PRIVILEGES_GRANTED},
	{"find_job", PRIVILEGES_GRANTED},
	{"_lease_end", PRIVILEGES_GRANTED},
	{"_handler_progress", PRIVILEGES_GRANTED},
	{"_may_read", PRIVILEGES_GRANTED},
	{"_may_see", PRIVILEGES_GRANTED},
	{"_queue_counts", PRIVILEGES_GRANTED},
	{"_oldest_ready_age", PRIVILEGES_GRANTED},
	{"queue_flow", PRIVILEGES_GRANTED},
	{"queue_metrics", PRIVILEGES_GRANTED},
	{"rename_queue", 0},
	{"drop_queue", 0},
	{"grant_queue", 0},
	{"revoke_queue", 0},
	/* views */
	{"queues", PRIVILEGES_GRANTED},
	{"grants", PRIVILEGES_GRANTED},
	{"jobs", PRIVILEGES_GRANTED},
	{"dependencies", READING},
	{"newest_jobs", READING},
	{"groups", READING},
	{"biggest_groups", READING},
	{"blocked_groups", READING},
	{"workers", READING},
	{"dead_letters", READING},
	{"handlers", READING},
	{"schedules", READING},
	{"schedule_runs", READING},
	{"signals", READING},
	{"steps", READING},
};

/*
 * Returns the SQL privileges to grant to a role so that it can use the given queue privileges, or
 * with `needless` those to revoke from it. Each string is what GRANT or REVOKE expects between its
 * name and TO or FROM. Only the role's own SQL privileges count, not those of PUBLIC or of other
 * roles.
 */
static List *
find_objects(Oid role, uint32 privileges, bool needless)
{
	static SpiStatement find = {
		.sql =
			"SELECT 'EXECUTE ON ROUTINE '"
			" || string_agg(format('jobq.%I(%s)', p.proname,"
			" pg_get_function_identity_arguments(p.oid)), ', ')"
			" FROM pg_proc p WHERE p.pronamespace = 'jobq'::regnamespace AND p.proname = ANY ($1)"
			" AND EXISTS (SELECT FROM pg_depend d"
			" WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e')"
			" AND $3 = EXISTS (SELECT FROM aclexplode(p.proacl) a WHERE a.grantee = $2)"
			" UNION ALL SELECT 'SELECT ON ' || string_agg(format('jobq.%I', c.relname), ', ')"
			" FROM pg_class c WHERE c.relnamespace = 'jobq'::regnamespace"
			" AND c.relkind = 'v' AND c.relname = ANY ($1)"
			" AND $3 = EXISTS (SELECT FROM aclexplode(c.relacl) a WHERE a.grantee = $2)",
		.result = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTARRAYOID, OIDOID, BOOLOID}};
	Datum names[lengthof(objects)];
	Datum values[3];
	List *found = NIL;
	int n = 0;

	for (int i = 0; i < lengthof(objects); i++)
	{
		bool needed =
			(objects[i].privileges & privileges) != 0 || (privileges & PRIVILEGE_OWN) != 0;

		if (needed != needless)
			names[n++] = CStringGetTextDatum(objects[i].name);
	}
	values[0] = PointerGetDatum(construct_array(names, n, TEXTOID, -1, false, TYPALIGN_INT));
	values[1] = ObjectIdGetDatum(role);
	values[2] = BoolGetDatum(needless);
	n = (int) spi_run(&find, values, NULL);
	for (int i = 0; i < n; i++)
	{
		bool isnull;
		Datum list = spi_value(i, 1, &isnull);

		if (!isnull)
			found = lappend(found, TextDatumGetCString(list));
	}
	return found;
}

/*
 * Returns true if the role has USAGE on the schema, or with `anything` if it has a privilege on an
 * object in the schema. The two functions that the extension's script grants to PUBLIC do not
 * count.
 */
static bool
uses_schema(Oid role, bool anything)
{
	static SpiStatement look = {
		.sql = "SELECT EXISTS (SELECT FROM pg_namespace n, aclexplode(n.nspacl) a"
			   " WHERE n.nspname = 'jobq' AND a.grantee = $1 AND a.privilege_type = 'USAGE'),"
			   " EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) a"
			   " WHERE p.pronamespace = 'jobq'::regnamespace AND a.grantee = $1"
			   " AND NOT (a.grantee = 0 AND p.proname IN ('error_kind', '_queue_privileges')))"
			   " OR EXISTS (SELECT FROM pg_class c, aclexplode(c.relacl) a"
			   " WHERE c.relnamespace = 'jobq'::regnamespace AND a.grantee = $1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {OIDOID}};
	Datum value = ObjectIdGetDatum(role);
	bool isnull;

	(void) spi_run(&look, &value, NULL);
	return DatumGetBool(spi_value(0, anything ? 2 : 1, &isnull));
}

/* Returns the role as GRANT and REVOKE expect it. InvalidOid means PUBLIC. */
static const char *
grantee(Oid role)
{
	return OidIsValid(role) ? quote_identifier(GetUserNameFromId(role, false)) : "PUBLIC";
}

/*
 * Locks the SQL privileges on the functions and views until the transaction ends, because two
 * GRANTs on one object at the same time fail. The queue privileges of all roles also stay as they
 * are, and so do the routes of dead letters. With a lock for each, two migrations that change both
 * would deadlock. For the same reason, take this lock before those on the names of queues.
 */
void
function_privileges_lock(void)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE_ACL), 0, 0, ExclusiveLock);
}

/*
 * Executes a GRANT or REVOKE without event triggers. A trigger would run with the privileges of the
 * extension's owner, and if its function names a table without the schema, it could get a temporary
 * view of the user instead.
 *
 * During ALTER EXTENSION UPDATE, the server would count the grant as a part of the extension, and
 * pg_dump would leave it out. So it must not know of the update here. If there is an error, the
 * server sets creating_extension itself.
 */
static void
run_grant(const char *sql)
{
	RawStmt *statement = linitial_node(RawStmt, pg_parse_query(sql));
	bool updating = creating_extension;

	creating_extension = false;
	ExecuteGrantStmt(castNode(GrantStmt, statement->stmt));
	creating_extension = updating;
	CommandCounterIncrement();
}

/*
 * Grants a role the missing SQL privileges that it needs for the given queue privileges. Locks them
 * only if one is missing. So the caller has locked them already, unless the role may create queues
 * and cannot lose them.
 */
void
function_privileges_grant(Oid role, uint32 privileges)
{
	ListCell *lc;

	if (uses_schema(role, false) && find_objects(role, privileges, false) == NIL)
		return;
	function_privileges_lock();
	if (!uses_schema(role, false))
		run_grant(psprintf("GRANT USAGE ON SCHEMA jobq TO %s", grantee(role)));
	foreach (lc, find_objects(role, privileges, false))
		run_grant(psprintf("GRANT %s TO %s", (char *) lfirst(lc), grantee(role)));
}

/*
 * Returns the queue privileges that a role has on all queues together, except for the queue
 * `dropped`: from grants to the role itself, and as the owner of a queue.
 */
static uint32
privileges_left(const char *name, int32 dropped)
{
	static SpiStatement look = {
		.sql = "SELECT EXISTS (SELECT FROM jobq.queue WHERE owner = $1 AND id <> $2),"
			   " coalesce(bool_or('enqueue' = ANY (a.privileges)), false),"
			   " coalesce(bool_or('consume' = ANY (a.privileges)), false),"
			   " coalesce(bool_or('manage' = ANY (a.privileges)), false)"
			   " FROM jobq.queue_acl a WHERE a.role = $1 AND a.queue_id <> $2",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, INT4OID}};
	Datum values[] = {CStringGetTextDatum(name), Int32GetDatum(dropped)};
	bool isnull;
	uint32 privileges = 0;

	(void) spi_run(&look, values, NULL);
	if (DatumGetBool(spi_value(0, 1, &isnull)))
		privileges |= PRIVILEGE_OWN;
	if (DatumGetBool(spi_value(0, 2, &isnull)))
		privileges |= PRIVILEGE_ENQUEUE;
	if (DatumGetBool(spi_value(0, 3, &isnull)))
		privileges |= PRIVILEGE_CONSUME;
	if (DatumGetBool(spi_value(0, 4, &isnull)))
		privileges |= PRIVILEGE_MANAGE;
	return privileges;
}

/*
 * Revokes the SQL privileges that a role does not need for its remaining queue privileges. Also
 * revokes USAGE on the schema if the role has no other SQL privilege left in it. name is that of
 * the role, or "public". Does nothing if there is no such role. dropped is a queue that is about to
 * be dropped, or 0. The caller has called function_privileges_lock().
 */
void
function_privileges_revoke(const char *name, int32 dropped)
{
	bool public = strcmp(name, "public") == 0;
	Oid role = public ? InvalidOid : get_role_oid(name, true);
	uint32 kept;
	ListCell *lc;

	/* The extension's script grants some of them to these roles. */
	if (role == ROLE_PG_MONITOR || role == ROLE_PG_READ_ALL_DATA ||
		role == ROLE_PG_DATABASE_OWNER || (!public && !OidIsValid(role)))
		return;
	/* The role may be creating a queue right now. */
	if (!public && privileges_may_create(role))
		return;
	kept = privileges_left(name, dropped);
	foreach (lc, find_objects(role, kept, true))
		run_grant(psprintf("REVOKE %s FROM %s", (char *) lfirst(lc), grantee(role)));
	if (uses_schema(role, false) && !uses_schema(role, true))
		run_grant(psprintf("REVOKE USAGE ON SCHEMA jobq FROM %s", grantee(role)));
}

/* Grants all roles that have privileges on queues the SQL privileges that they lack for these. */
void
function_privileges_grant_all(void)
{
	static SpiStatement find = {.sql = "SELECT role::text FROM jobq.queue_acl"
									   " UNION SELECT owner::text FROM jobq.queue ORDER BY 1",
								.result = SPI_OK_SELECT};
	SpiScope scope;
	char **roles;
	int n;

	function_privileges_lock();
	spi_begin(&scope);
	n = (int) spi_run(&find, NULL, NULL);
	roles = palloc(Max(n, 1) * sizeof(char *));
	for (int i = 0; i < n; i++)
	{
		bool isnull;

		roles[i] = TextDatumGetCString(spi_value(i, 1, &isnull));
	}
	for (int i = 0; i < n; i++)
	{
		bool public = strcmp(roles[i], "public") == 0;
		Oid role = public ? InvalidOid : get_role_oid(roles[i], true);

		if ((public || OidIsValid(role)) && !(OidIsValid(role) && superuser_arg(role)))
			function_privileges_grant(role, privileges_left(roles[i], 0));
	}
	spi_end(&scope);
}

/*
 * _grant_new_functions(): gives the functions and views of a new version to the roles that have
 * privileges on queues. The update of the extension calls it at its end.
 */
PG_FUNCTION_INFO_V1(jobq_grant_new_functions);
Datum
jobq_grant_new_functions(PG_FUNCTION_ARGS)
{
	(void) call_check("_grant_new_functions", CALL_WRITES);
	function_privileges_grant_all();
	PG_RETURN_VOID();
}
