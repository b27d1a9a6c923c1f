/*-------------------------------------------------------------------------
 *
 * schema_usage.c
 *		USAGE on the schema, for the roles that have privileges on queues.
 *
 * This is the only SQL privilege that such a role needs, because PUBLIC has the functions and views
 * that check the privileges on a queue (src/sql/end.sql). A role without queues loses USAGE again,
 * so that it can be dropped.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "storage/lmgr.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"

#include "admin/schema_usage.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/*
 * Locks the SQL privileges on jobq's objects until the transaction ends, because two GRANTs on one
 * object at the same time fail. The queue privileges of all roles also stay as they are, and so do
 * the routes of dead letters. With a lock for each, two migrations that change both would deadlock.
 * For the same reason, take this lock before those on the names of queues.
 */
void
grants_lock(void)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE_ACL), 0, 0, ExclusiveLock);
}

/* Undoes the last grants_lock(), after which the caller has changed nothing. */
void
grants_unlock(void)
{
	UnlockDatabaseObject(installation_table_oid(TABLE_QUEUE_ACL), 0, 0, ExclusiveLock);
}

/*
 * Executes a GRANT or REVOKE without event triggers. A trigger would run with the privileges of the
 * extension's owner, and if its function names a table without the schema, it could get a temporary
 * view of the user instead.
 */
static void
execute_grant(const char *sql)
{
	grants_lock();
	ExecuteGrantStmt(castNode(GrantStmt, linitial_node(RawStmt, pg_parse_query(sql))->stmt));
	CommandCounterIncrement();
}

/*
 * Grants USAGE to a role, or to "public", if it owns a queue or has privileges on one. With NULL,
 * does this for all roles. Needs spi_begin().
 */
void
schema_usage_grant(const char *name)
{
	static SpiStatement query = {
		.sql = "SELECT string_agg(quote_ident(u.name), ', ')"
			   " FROM (SELECT role::text FROM jobq_internal.queue_acl"
			   " UNION SELECT owner::text FROM jobq_internal.queue) u (name)"
			   " JOIN (SELECT rolname::text, oid FROM pg_roles WHERE NOT rolsuper"
			   " UNION ALL SELECT 'public', 0) r (name, oid) USING (name)"
			   " WHERE $1 IN ('', u.name) AND r.oid NOT IN (SELECT a.grantee"
			   " FROM pg_namespace n, aclexplode(n.nspacl) a"
			   " WHERE n.nspname = 'jobq' AND a.privilege_type = 'USAGE')",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	Datum value = CStringGetTextDatum(name ? name : "");
	Datum roles;
	bool isnull;

	(void) spi_run(&query, &value, NULL);
	roles = spi_value(0, 1, &isnull);
	if (!isnull)
		execute_grant(psprintf("GRANT USAGE ON SCHEMA jobq TO %s", TextDatumGetCString(roles)));
}

/*
 * Revokes USAGE from a role that has no queue left, and no privilege on an object in the schema.
 * Does nothing if there is no such role. dropped is a queue that is about to be dropped, or 0.
 * Needs grants_lock() and spi_begin().
 */
void
schema_usage_revoke(const char *name, int32 dropped_queue_id)
{
	static SpiStatement still_needed_query = {
		.sql = "SELECT FROM jobq_internal.queue WHERE owner = $1 AND id <> $2"
			   " UNION ALL SELECT FROM jobq_internal.queue_acl WHERE role = $1 AND queue_id <> $2"
			   " UNION ALL SELECT FROM pg_proc p, aclexplode(p.proacl) a"
			   " WHERE p.pronamespace = 'jobq'::regnamespace AND a.grantee = $3"
			   " UNION ALL SELECT FROM pg_class c, aclexplode(c.relacl) a"
			   " WHERE c.relnamespace = 'jobq'::regnamespace AND a.grantee = $3 LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTOID, INT4OID, OIDOID}};
	Oid role = get_role_oid(name, true);
	Datum values[] = {CStringGetTextDatum(name), Int32GetDatum(dropped_queue_id),
					  ObjectIdGetDatum(role)};

	if (OidIsValid(role) && !privileges_may_create_queue(role) &&
		spi_run(&still_needed_query, values, NULL) == 0)
		execute_grant(psprintf("REVOKE USAGE ON SCHEMA jobq FROM %s", quote_identifier(name)));
}
