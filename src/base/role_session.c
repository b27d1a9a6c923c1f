/*-------------------------------------------------------------------------
 *
 * role_session.c
 *		Sets up a background worker as if the handler's role had logged in.
 *
 * Administrators restrict and audit sessions through per-role settings and session libraries. A
 * background worker loads none of those libraries, and gets the settings of the superuser it
 * connects as. It cannot simply connect as the role, which may lack LOGIN.
 *
 * We therefore start by undoing the superuser's settings. Once the role is known, we apply its
 * settings and load the libraries, in the same order as a regular backend.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_db_role_setting.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "base/compat.h"
#include "base/role_session.h"

/* A server-wide setting from the configuration files or the command line. */
typedef struct ServerSetting
{
	struct config_generic *variable;
	const char *value;
	GucContext context;
	GucSource source;
} ServerSetting;

static List *server_settings = NIL;

/* Save the server-wide settings. Must be called before connecting to a database. */
static void
save_server_settings(void)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	int n;
	struct config_generic **variables = guc_variables_compat(&n);

	for (int i = 0; i < n; i++)
	{
		ServerSetting *setting;
		const char *value;

		if (variables[i]->source == PGC_S_DEFAULT)
			continue;
		value = GetConfigOption(variables[i]->name, false, false);
		setting = palloc(sizeof(ServerSetting));
		*setting = (ServerSetting) {variables[i], value ? pstrdup(value) : NULL,
									variables[i]->scontext, variables[i]->source};
		server_settings = lappend(server_settings, setting);
	}
	MemoryContextSwitchTo(old);
}

/* Restore a GUC's server-wide value, as both its current value and its RESET value. */
static void
restore_server_setting(struct config_generic *variable)
{
	ServerSetting setting = {variable, NULL, PGC_SIGHUP, PGC_S_DEFAULT};
	ListCell *lc;

	foreach (lc, server_settings)
		if (((ServerSetting *) lfirst(lc))->variable == variable)
			setting = *(ServerSetting *) lfirst(lc);
	/* Lower the recorded source first, or GUC would ignore our lower-priority value. */
	variable->reset_source = PGC_S_DEFAULT;
	SetConfigOption(variable->name, setting.value, setting.context, setting.source);
	SetConfigOption(variable->name, NULL, PGC_SUSET, PGC_S_SESSION);
}

/*
 * Apply a role's ALTER ROLE settings, both database-specific and global. If role is InvalidOid,
 * apply the settings common to all roles, including those from ALTER DATABASE. Must be called in a
 * transaction.
 */
static void
apply_role_settings(Oid role)
{
	Relation rel = table_open(DbRoleSettingRelationId, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetCatalogSnapshot(DbRoleSettingRelationId));

	ApplySetting(snapshot, MyDatabaseId, role, rel,
				 OidIsValid(role) ? PGC_S_DATABASE_USER : PGC_S_DATABASE);
	ApplySetting(snapshot, InvalidOid, role, rel, OidIsValid(role) ? PGC_S_USER : PGC_S_GLOBAL);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
}

/*
 * Undo the per-role settings of the superuser that we connected as. They might, for example,
 * disable auditing.
 */
static void
reset_superuser_settings(void)
{
	struct config_generic **variables;
	int n;

	background_worker_begin_xact();
	variables = guc_variables_compat(&n);
	for (int i = 0; i < n; i++)
		if (variables[i]->source == PGC_S_USER || variables[i]->source == PGC_S_DATABASE_USER)
			restore_server_setting(variables[i]);
	apply_role_settings(InvalidOid);
	CommitTransactionCommand();
	MemoryContextSwitchTo(TopMemoryContext);
}

/*
 * Connect to the database, in a background worker that will run user code. The settings listed here
 * override ALTER DATABASE and ALTER ROLE.
 */
void
role_session_connect(void)
{
	static const BackgroundWorkerSetting fixed[] = {
		{"role", "none"},
		{"session_replication_role", "origin"},
		/* These timeouts would kill the process, and handlers have their own timeout. */
		{"idle_in_transaction_session_timeout", "0"},
		{"idle_session_timeout", "0"},
		{"transaction_timeout", "0"},
	};

	save_server_settings();
	background_worker_connect(InvalidOid, fixed, lengthof(fixed));
	reset_superuser_settings();
}

/*
 * Apply a role's settings for the life of the process, and load its session libraries. The rest of
 * the transaction runs as that role.
 *
 * Throws an error if a library cannot be loaded, in which case the caller must not run any of the
 * role's code until a later call succeeds.
 */
void
role_session_start(Oid role)
{
	apply_role_settings(role);
	background_worker_set_role(role);
	process_session_preload_libraries();
}

/*
 * Raise 42501 if the role lacks CONNECT privilege on this database. We deliberately don't require
 * LOGIN: service roles often lack it, as do roles that an administrator has locked out.
 */
void
role_session_check_access(Oid role)
{
	if (!has_connect_privilege_compat(role))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("role \"%s\" does not have permission to connect to this database",
							   GetUserNameFromId(role, false)),
						errhint("Grant the role the CONNECT privilege on the database.")));
}

/*
 * Return true if default_transaction_read_only is enabled for the whole server or database, rather
 * than just for this role. Only valid after role_session_start().
 */
bool
role_session_database_is_read_only(void)
{
	struct config_generic **variables;
	int n;

	if (!DefaultXactReadOnly)
		return false;
	variables = guc_variables_compat(&n);
	for (int i = 0; i < n; i++)
		if (strcmp(variables[i]->name, "default_transaction_read_only") == 0)
			return variables[i]->source <= PGC_S_DATABASE;
	return false;
}

/* Cap a time limit, in microseconds, at statement_timeout. */
int64
role_session_clamp_timeout(int64 limit)
{
	return StatementTimeout > 0 ? Min(limit, StatementTimeout * INT64CONST(1000)) : limit;
}
