/*-------------------------------------------------------------------------
 *
 * database_ddl.c
 *		Stops jobq's processes in a database that is being dropped, copied, renamed or moved.
 *
 * PostgreSQL rejects these statements while another process is connected to the database, so we
 * terminate our background workers first. Before that, we acquire the database lock that the
 * statement itself is about to acquire. This keeps new processes from connecting until the
 * transaction ends, at which point the launcher restarts them.
 *
 * We do this only if the user is allowed to run the statement. Otherwise any role could lock any
 * database and interrupt its handlers.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/lmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "background/database_ddl.h"
#include "base/compat.h"
#include "base/guc.h"
#include "shmem/executor_slots.h"

/* How long to wait for other sessions to disconnect. Matches PostgreSQL's own timeout. */
#define SESSION_EXIT_TIMEOUT_USECS (5 * USECS_PER_SEC)
#define POLL_MS 10

typedef enum DatabaseDdlKind
{
	DDL_DROP,
	DDL_COPY,
	DDL_RENAME,
	DDL_MOVE
} DatabaseDdlKind;

/* A statement that fails if other processes are connected to its target database. */
typedef struct DatabaseDdl
{
	DatabaseDdlKind kind;
	const char *dbname;
	bool force; /* DROP DATABASE ... WITH (FORCE) */
} DatabaseDdl;

static DefElem *
find_statement_option(List *options, const char *name)
{
	ListCell *lc;

	foreach (lc, options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, name) == 0)
			return lfirst(lc);
	return NULL;
}

/* Classify a utility statement. dbname is NULL in the result if the statement is of no interest. */
static DatabaseDdl
classify_statement(Node *statement)
{
	if (IsA(statement, DropdbStmt))
	{
		DropdbStmt *drop = (DropdbStmt *) statement;

		return (DatabaseDdl) {DDL_DROP, drop->dbname,
							  find_statement_option(drop->options, "force") != NULL};
	}
	if (IsA(statement, CreatedbStmt))
	{
		DefElem *option = find_statement_option(((CreatedbStmt *) statement)->options, "template");

		return (DatabaseDdl) {DDL_COPY, option && option->arg ? defGetString(option) : "template1",
							  false};
	}
	if (IsA(statement, RenameStmt) && ((RenameStmt *) statement)->renameType == OBJECT_DATABASE)
		return (DatabaseDdl) {DDL_RENAME, ((RenameStmt *) statement)->subname, false};
	if (IsA(statement, AlterDatabaseStmt) &&
		find_statement_option(((AlterDatabaseStmt *) statement)->options, "tablespace"))
		return (DatabaseDdl) {DDL_MOVE, ((AlterDatabaseStmt *) statement)->dbname, false};
	return (DatabaseDdl) {.dbname = NULL};
}

/* Check whether PostgreSQL will allow the current user to run the statement on the database. */
static bool
ddl_is_allowed(DatabaseDdlKind kind, Oid db_oid, bool top_level)
{
	HeapTuple tuple;
	bool is_owner;
	bool template;

	if (XactReadOnly || (kind != DDL_RENAME && IsInTransactionBlock(top_level)) ||
		(kind != DDL_COPY && db_oid == MyDatabaseId))
		return false;
	tuple = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(db_oid));
	if (!HeapTupleIsValid(tuple))
		return false;
	is_owner = has_privs_of_role(GetUserId(), ((Form_pg_database) GETSTRUCT(tuple))->datdba);
	template = ((Form_pg_database) GETSTRUCT(tuple))->datistemplate;
	ReleaseSysCache(tuple);
	if (kind == DDL_COPY)
		return (is_owner || template) && have_createdb_privilege_compat();
	if (kind == DDL_RENAME)
		return is_owner && have_createdb_privilege_compat();
	return is_owner && !(kind == DDL_DROP && template);
}

/*
 * Return the PIDs of jobq's background workers in a database, and set *nsessions to the number of
 * client sessions connected to it, and *ncommands to the number of SQL commands. All exclude the
 * current process.
 */
static List *
find_jobq_processes(Oid db_oid, int *nsessions, int *ncommands)
{
	List *pids = NIL;

	*nsessions = *ncommands = 0;
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *process = backend_status_compat(i);

		*nsessions += process->st_databaseid == db_oid && process->st_procpid != MyProcPid &&
					  process->st_backendType == B_BACKEND;
	}
	pgstat_clear_backend_activity_snapshot();
	/*
	 * Scan the PGPROCs, because an exiting process disappears from pg_stat_activity while it can
	 * still block the statement.
	 */
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *process = &ProcGlobal->allProcs[i];
		int pid = process->pid;
		const char *type;

		if (pid == 0 || pid == MyProcPid || process->databaseId != db_oid)
			continue;
		type = GetBackgroundWorkerTypeByPid(pid);
		if (type && strncmp(type, "jobq ", strlen("jobq ")) == 0)
			pids = lappend_int(pids, pid);
		*ncommands += type && strcmp(type, "jobq command") == 0;
	}
	return pids;
}

/*
 * Terminate jobq's processes in a database and wait for them to exit. A running handler gets
 * jobq.stop_timeout to finish.
 *
 * If client sessions are connected, the statement will fail anyway (unless it uses FORCE), and
 * we don't want to interrupt handlers for nothing. In that case, wait for the sessions as
 * PostgreSQL would, and raise the same error (55006) if they don't disconnect. A SQL command
 * counts as a session, since it may not be able to start again, unless its database is going away.
 */
static void
terminate_jobq_processes(const DatabaseDdl *ddl, Oid db_oid)
{
	TimestampTz start_time = GetCurrentTimestamp();
	int64 timeout_usecs = SESSION_EXIT_TIMEOUT_USECS + jobq_stop_timeout * INT64CONST(1000) +
						  EXECUTOR_EXIT_TIMEOUT_USECS;
	List *signaled = NIL;
	List *pids;
	int nsessions;
	int ncommands;

	while ((pids = find_jobq_processes(db_oid, &nsessions, &ncommands)) != NIL &&
		   GetCurrentTimestamp() - start_time < timeout_usecs)
	{
		ListCell *lc;

		if (ddl->kind != DDL_DROP)
			nsessions += ncommands;
		if (nsessions == 0 || ddl->force)
		{
			/* This tells a running command that the signal is not aimed at its job. */
			(void) executor_slot_request_exit_all(db_oid, GetCurrentTimestamp() +
															  jobq_stop_timeout * INT64CONST(1000));

			/*
			 * Signal each process only once: a second SIGTERM makes a scheduler exit without saving
			 * its state.
			 */
			foreach (lc, pids)
				if (!list_member_int(signaled, lfirst_int(lc)) &&
					kill(lfirst_int(lc), SIGTERM) == 0)
					signaled = lappend_int(signaled, lfirst_int(lc));
		}
		else if (GetCurrentTimestamp() - start_time >= SESSION_EXIT_TIMEOUT_USECS)
			ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
							errmsg("%sdatabase \"%s\" is being accessed by other users",
								   ddl->kind == DDL_COPY ? "source " : "", ddl->dbname),
							errdetail_plural("There is %d other session using the database.",
											 "There are %d other sessions using the database.",
											 nsessions, nsessions),
							ddl->kind != DDL_DROP && ncommands > 0
								? errhint("That includes a running jobq command. Wait for it, or "
										  "cancel its job.")
								: 0));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * Called before each utility statement. If the statement requires that nobody else be connected to
 * a database, terminate jobq's processes there and lock them out until the end of the transaction.
 *
 * Returns the database's OID if the statement is going to drop it, else InvalidOid.
 */
Oid
database_ddl_prepare(Node *statement, bool top_level)
{
	DatabaseDdl ddl = classify_statement(statement);
	Oid db_oid = ddl.dbname ? get_database_oid(ddl.dbname, true) : InvalidOid;
	LOCKMODE mode = ddl.kind == DDL_COPY ? ShareLock : AccessExclusiveLock;

	if (!OidIsValid(db_oid) || !ddl_is_allowed(ddl.kind, db_oid, top_level))
		return InvalidOid;
	LockSharedObject(DatabaseRelationId, db_oid, 0, mode);
	if (get_database_oid(ddl.dbname, true) != db_oid)
	{
		/* The database was dropped or renamed concurrently, so start over. */
		UnlockSharedObject(DatabaseRelationId, db_oid, 0, mode);
		return database_ddl_prepare(statement, top_level);
	}
	terminate_jobq_processes(&ddl, db_oid);
	return ddl.kind == DDL_DROP ? db_oid : InvalidOid;
}
