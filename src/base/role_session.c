/*-------------------------------------------------------------------------
 *
 * role_session.c
 *		Sets up a background worker to behave like a session of the role whose functions it runs.
 *
 * Administrators restrict and audit sessions through per-role settings and session libraries. A
 * background worker loads none of those libraries, and gets the settings of the superuser it
 * connects as. It cannot simply connect as the role, which may lack LOGIN.
 *
 * So the process first undoes the settings of the superuser. When it knows its role, it applies the
 * settings of that role and loads the libraries, in the order in which a session does.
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

/* A setting that the server has from its configuration files or its command line. */
typedef struct ServerSetting
{
	struct config_generic *variable;
	const char *value;
	GucContext context;
	GucSource source;
} ServerSetting;

static List *server_settings = NIL;

/* Remembers the settings of the server. Call it before the process connects to its database. */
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
		*setting = (ServerSetting){variables[i], value ? pstrdup(value) : NULL,
								   variables[i]->scontext, variables[i]->source};
		server_settings = lappend(server_settings, setting);
	}
	MemoryContextSwitchTo(old);
}

/* Gives a setting the value of the server again, as its current value and for RESET. */
static void
restore_server_setting(struct config_generic *variable)
{
	ServerSetting setting = {variable, NULL, PGC_SIGHUP, PGC_S_DEFAULT};
	ListCell *lc;

	foreach (lc, server_settings)
		if (((ServerSetting *) lfirst(lc))->variable == variable)
			setting = *(ServerSetting *) lfirst(lc);
	/* The server would ignore a value from a source with a lower priority. */
	variable->reset_source = PGC_S_DEFAULT;
	SetConfigOption(variable->name, setting.value, setting.context, setting.source);
	SetConfigOption(variable->name, NULL, PGC_SUSET, PGC_S_SESSION);
}

/*
 * Applies the settings of ALTER ROLE for a role, in this database and in all. With InvalidOid,
 * applies those for all roles, which include those of ALTER DATABASE. Needs a transaction.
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
 * Undoes the settings of the superuser as which the process has connected. It may be exempt from
 * auditing, for example.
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
 * Connects a process that runs functions of users to its database. Neither ALTER DATABASE nor ALTER
 * ROLE changes its fixed settings.
 */
void
role_session_connect(void)
{
	static const BackgroundWorkerSetting fixed[] = {
		{"role", "none"},
		{"session_replication_role", "origin"},
		/* These would end the process, which has a timer of its own for each function. */
		{"idle_in_transaction_session_timeout", "0"},
		{"idle_session_timeout", "0"},
		{"transaction_timeout", "0"},
	};

	save_server_settings();
	background_worker_connect(fixed, lengthof(fixed));
	reset_superuser_settings();
}

/*
 * Applies the settings of a role for the life of the process, and loads the libraries of its
 * sessions. The rest of the transaction runs as the role. Raises an error if a library cannot be
 * loaded. Then no code of the role may run, until another call has succeeded.
 */
void
role_session_start(Oid role)
{
	apply_role_settings(role);
	background_worker_set_role(role);
	process_session_preload_libraries();
}

/*
 * Raises 42501 if the role has no CONNECT on this database. LOGIN does not matter: a role for jobs
 * often has none, and neither has a role that an administrator has locked out.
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
 * Returns true if default_transaction_read_only is on for the whole server or database, and the
 * role has no setting of its own. role_session_start() has been called.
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

/* Returns a time limit in microseconds, or statement_timeout if that is shorter. */
int64
role_session_clamp_timeout(int64 limit)
{
	return StatementTimeout > 0 ? Min(limit, StatementTimeout * INT64CONST(1000)) : limit;
}
