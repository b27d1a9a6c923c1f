/*-------------------------------------------------------------------------
 *
 * schema_usage.c
 *		Manages schema USAGE for roles that have queue privileges.
 *
 * USAGE is the only SQL privilege that these roles need, because the functions and views that check
 * queue privileges are granted to PUBLIC (see src/sql/end.sql). We revoke it when a role no longer
 * has access to any queue, so that the role can be dropped.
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
 * Serialize changes to the SQL privileges on jobq's objects, since concurrent GRANTs on the same
 * object fail. The lock is held until the end of the transaction.
 *
 * The same lock protects all queue privileges and dead-letter routes. With separate locks, two
 * migrations that change both could deadlock. To avoid deadlocks, acquire this lock before any
 * queue name lock.
 */
void
grants_lock(void)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE_ACL), 0, 0, ExclusiveLock);
}

/* Release grants_lock() early. The caller must not have changed anything since acquiring it. */
void
grants_unlock(void)
{
	UnlockDatabaseObject(installation_table_oid(TABLE_QUEUE_ACL), 0, 0, ExclusiveLock);
}

/*
 * Execute a GRANT or REVOKE without firing event triggers. A trigger would run as the extension
 * owner, and the user could hijack any unqualified table name in it by creating a temporary view.
 */
static void
execute_grant(const char *sql)
{
	grants_lock();
	ExecuteGrantStmt(castNode(GrantStmt, linitial_node(RawStmt, pg_parse_query(sql))->stmt));
	CommandCounterIncrement();
}

/*
 * Grant schema USAGE to the named role (or "public") if it owns a queue or has privileges on one.
 * If name is NULL, do this for all roles. Requires spi_begin().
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
 * Revoke schema USAGE from a role, unless it still has access to a queue or to some object in the
 * schema. A no-op if the role does not exist. dropped_queue_id is a queue to ignore because it is
 * being dropped, or 0. The caller must have called grants_lock() and spi_begin().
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
