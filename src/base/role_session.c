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
 * Like a session, the process never changes those settings, since a library cannot be unloaded. It
 * must exit when they are outdated. pg_db_role_setting has no syscache to tell us so, and therefore
 * our utility hook sends a relcache invalidation for it, which reaches every database at commit.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_db_role_setting.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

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

/* The ALTER ROLE or ALTER DATABASE settings that this process has applied. */
typedef struct AppliedSettings
{
	Oid role;       /* InvalidOid for the settings common to all roles */
	char *settings; /* from read_role_settings(), or NULL if not applied yet */
} AppliedSettings;

static AppliedSettings common_settings;
static AppliedSettings own_settings;
static bool settings_may_have_changed = false;
static bool settings_are_outdated = false;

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

/* Return the settings that apply_role_settings() would apply, as a palloc'd string. */
static char *
read_role_settings(Relation rel, Snapshot snapshot, Oid role)
{
	const Oid databases[] = {MyDatabaseId, InvalidOid};
	StringInfoData buf;

	initStringInfo(&buf);
	for (int i = 0; i < lengthof(databases); i++)
	{
		ScanKeyData keys[2];
		SysScanDesc scan;
		HeapTuple tuple;
		Datum config = 0;
		bool isnull = true;

		ScanKeyInit(&keys[0], Anum_pg_db_role_setting_setdatabase, BTEqualStrategyNumber, F_OIDEQ,
					ObjectIdGetDatum(databases[i]));
		ScanKeyInit(&keys[1], Anum_pg_db_role_setting_setrole, BTEqualStrategyNumber, F_OIDEQ,
					ObjectIdGetDatum(role));
		scan = systable_beginscan(rel, DbRoleSettingDatidRolidIndexId, true, snapshot, 2, keys);
		if (HeapTupleIsValid(tuple = systable_getnext(scan)))
			config = heap_getattr(tuple, Anum_pg_db_role_setting_setconfig, RelationGetDescr(rel),
								  &isnull);
		appendStringInfoString(&buf, isnull ? "{}" : OidOutputFunctionCall(F_ARRAY_OUT, config));
		systable_endscan(scan);
	}
	return buf.data;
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
	AppliedSettings *applied = OidIsValid(role) ? &own_settings : &common_settings;

	applied->role = role;
	applied->settings =
		MemoryContextStrdup(TopMemoryContext, read_role_settings(rel, snapshot, role));
	ApplySetting(snapshot, MyDatabaseId, role, rel,
				 OidIsValid(role) ? PGC_S_DATABASE_USER : PGC_S_DATABASE);
	ApplySetting(snapshot, InvalidOid, role, rel, OidIsValid(role) ? PGC_S_USER : PGC_S_GLOBAL);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
}

/*
 * Undo the per-role settings of the superuser that we connected as. They might, for example,
 * disable auditing. The database's settings may have changed since we connected, so we reapply
 * those too.
 */
static void
reset_superuser_settings(void)
{
	struct config_generic **variables;
	int n;

	background_worker_begin_xact();
	variables = guc_variables_compat(&n);
	for (int i = 0; i < n; i++)
		if (variables[i]->source >= PGC_S_GLOBAL && variables[i]->source <= PGC_S_DATABASE_USER)
			restore_server_setting(variables[i]);
	apply_role_settings(InvalidOid);
	CommitTransactionCommand();
	MemoryContextSwitchTo(TopMemoryContext);
}

static void
on_relcache_invalidation(Datum arg, Oid relid)
{
	if (relid == DbRoleSettingRelationId || !OidIsValid(relid))
		settings_may_have_changed = true;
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
	CacheRegisterRelcacheCallback(on_relcache_invalidation, (Datum) 0);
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

/* Called after ALTER ROLE or ALTER DATABASE ... SET or RESET, in any database. */
void
role_session_settings_altered(void)
{
	CacheInvalidateRelcacheByRelid(DbRoleSettingRelationId);
}

static bool
settings_differ(const AppliedSettings *applied)
{
	Relation rel;
	Snapshot snapshot;
	bool differ;

	if (applied->settings == NULL)
		return false;
	rel = table_open(DbRoleSettingRelationId, AccessShareLock);
	snapshot = RegisterSnapshot(GetCatalogSnapshot(DbRoleSettingRelationId));
	differ = strcmp(applied->settings, read_role_settings(rel, snapshot, applied->role)) != 0;
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return differ;
}

/*
 * Check whether a new process would get other settings than ours. Changes for other roles and
 * databases don't count. Must be called in a transaction, and is nearly free unless somebody has
 * altered a setting.
 */
bool
role_session_recheck_settings(void)
{
	if (unlikely(settings_may_have_changed))
	{
		settings_may_have_changed = false;
		settings_are_outdated |=
			settings_differ(&common_settings) || settings_differ(&own_settings);
	}
	return settings_are_outdated;
}

/* Has role_session_recheck_settings() returned true? Can be called outside a transaction. */
bool
role_session_is_outdated(void)
{
	return settings_are_outdated;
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

/* Raise 42501 if a command's process cannot connect to this database as the role. */
void
role_session_check_login(Oid role)
{
	HeapTuple tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(role));
	bool can_login;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("the command's role no longer exists")));
	can_login = ((Form_pg_authid) GETSTRUCT(tuple))->rolcanlogin;
	ReleaseSysCache(tuple);
	if (!can_login && !BYPASS_LOGIN_CHECK_COMPAT)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("role \"%s\" needs LOGIN to run commands", GetUserNameFromId(role, false)),
				 errdetail("Before PostgreSQL 17, a command's process cannot connect without it."),
				 errhint("Use another role. If you grant LOGIN instead, reject the role in "
						 "pg_hba.conf, because its members can set its password.")));
	role_session_check_access(role);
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

/*
 * Raise 42501 if code that is stored for the current user must not get the current search_path.
 * That is the case in a SECURITY DEFINER function, if the setting comes from a role that can't act
 * as the function's owner. PostgreSQL applies the function's own SET clause as that owner.
 */
void
role_session_check_search_path(void)
{
	struct config_generic **variables;
	int n;

	if (!InLocalUserIdChange())
		return;
	variables = guc_variables_compat(&n);
	for (int i = 0; i < n; i++)
	{
		const struct config_generic *path = variables[i];
		/* The login role can change its own ALTER ROLE settings. */
		Oid set_by = path->source >= PGC_S_CLIENT ? path->srole : GetAuthenticatedUserId();

		if (strcmp(path->name, "search_path") == 0 && path->source > PGC_S_DATABASE &&
			!member_can_set_role_compat(set_by, GetUserId()))
			ereport(ERROR,
					(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					 errmsg("cannot store a search_path that another role has set"),
					 errdetail("It would choose the objects that role \"%s\" uses in the job.",
							   GetUserNameFromId(GetUserId(), false)),
					 errhint("Add SET search_path to the SECURITY DEFINER function.")));
	}
}
