/*-------------------------------------------------------------------------
 *
 * database_commands.c
 *		Lets a session drop, copy, rename or move a database in which jobq has processes.
 *
 * The server refuses these commands while another process is connected to the database. So the
 * session first ends the processes of jobq there. It takes the lock on the database that the
 * command would take a moment later. No process can connect as long as the session has this lock,
 * and the launcher starts them again afterwards.
 *
 * Nothing happens here unless the server will let the user run the command. Otherwise each role
 * could lock any database, and interrupt its handlers.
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

#include "background/database_commands.h"
#include "base/compat.h"
#include "base/guc.h"
#include "shmem/executor_slots.h"

/* The server waits as long for the sessions of a database to end. */
#define SESSIONS_WAIT (5 * USECS_PER_SEC)
#define POLL_MS 10

typedef enum Command
{
	COMMAND_DROP,
	COMMAND_COPY,
	COMMAND_RENAME,
	COMMAND_MOVE
} Command;

/* A statement that needs a database without other processes. */
typedef struct Request
{
	Command command;
	const char *database;
	bool force; /* the server will terminate the sessions */
} Request;

static DefElem *
option_named(List *options, const char *name)
{
	ListCell *lc;

	foreach (lc, options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, name) == 0)
			return lfirst(lc);
	return NULL;
}

/* Returns what a statement needs. database is NULL if it is not one of these commands. */
static Request
read_statement(Node *statement)
{
	if (IsA(statement, DropdbStmt))
	{
		DropdbStmt *drop = (DropdbStmt *) statement;

		return (Request){COMMAND_DROP, drop->dbname, option_named(drop->options, "force") != NULL};
	}
	if (IsA(statement, CreatedbStmt))
	{
		DefElem *option = option_named(((CreatedbStmt *) statement)->options, "template");

		return (Request){COMMAND_COPY, option && option->arg ? defGetString(option) : "template1",
						 false};
	}
	if (IsA(statement, RenameStmt) && ((RenameStmt *) statement)->renameType == OBJECT_DATABASE)
		return (Request){COMMAND_RENAME, ((RenameStmt *) statement)->subname, false};
	if (IsA(statement, AlterDatabaseStmt) &&
		option_named(((AlterDatabaseStmt *) statement)->options, "tablespace"))
		return (Request){COMMAND_MOVE, ((AlterDatabaseStmt *) statement)->dbname, false};
	return (Request){.database = NULL};
}

/* Returns true if the server lets the current user run the command on the database. */
static bool
is_allowed(Command command, Oid db_oid, bool top_level)
{
	HeapTuple tuple;
	bool owns;
	bool template;

	if (XactReadOnly || (command != COMMAND_RENAME && IsInTransactionBlock(top_level)) ||
		(command != COMMAND_COPY && db_oid == MyDatabaseId))
		return false;
	tuple = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(db_oid));
	if (!HeapTupleIsValid(tuple))
		return false;
	owns = has_privs_of_role(GetUserId(), ((Form_pg_database) GETSTRUCT(tuple))->datdba);
	template = ((Form_pg_database) GETSTRUCT(tuple))->datistemplate;
	ReleaseSysCache(tuple);
	if (command == COMMAND_COPY)
		return (owns || template) && may_create_databases_compat();
	if (command == COMMAND_RENAME)
		return owns && may_create_databases_compat();
	return owns && !(command == COMMAND_DROP && template);
}

/*
 * Returns the pids of jobq's processes in a database, except this one. Sets *sessions to the number
 * of other sessions of clients there.
 */
static List *
find_processes(Oid db_oid, int *sessions)
{
	List *pids = NIL;

	*sessions = 0;
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *process = backend_status_compat(i);

		*sessions += process->st_databaseid == db_oid && process->st_procpid != MyProcPid &&
					 process->st_backendType == B_BACKEND;
	}
	pgstat_clear_backend_activity_snapshot();
	/* A process that exits leaves pg_stat_activity before it stops being in the way. */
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
	}
	return pids;
}

/*
 * Terminates the processes of jobq in a database, and waits until they have exited. A handler that
 * runs has jobq.stop_timeout to finish.
 *
 * If the database has sessions, the command will fail, and must not interrupt a handler. So this
 * function waits for them as the server would, and raises the server's error 55006 if they stay.
 */
static void
end_processes(const Request *request, Oid db_oid)
{
	TimestampTz began = GetCurrentTimestamp();
	int64 longest = SESSIONS_WAIT + jobq_stop_timeout * INT64CONST(1000) + EXECUTOR_LONGEST_EXIT;
	List *signalled = NIL;
	List *pids;
	int sessions;

	while ((pids = find_processes(db_oid, &sessions)) != NIL &&
		   GetCurrentTimestamp() - began < longest)
	{
		ListCell *lc;

		if (sessions == 0 || request->force)
		{
			/* A second signal would not leave a scheduler the time to save its state. */
			foreach (lc, pids)
				if (!list_member_int(signalled, lfirst_int(lc)) &&
					kill(lfirst_int(lc), SIGTERM) == 0)
					signalled = lappend_int(signalled, lfirst_int(lc));
		}
		else if (GetCurrentTimestamp() - began >= SESSIONS_WAIT)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_IN_USE),
					 errmsg("%sdatabase \"%s\" is being accessed by other users",
							request->command == COMMAND_COPY ? "source " : "", request->database),
					 errdetail_plural("There is %d other session using the database.",
									  "There are %d other sessions using the database.", sessions,
									  sessions)));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * Called before the server executes a utility statement. If the statement needs a database without
 * other processes, ends those of jobq, and keeps them away until the transaction ends. Returns the
 * oid of the database if the statement drops it, otherwise InvalidOid.
 */
Oid
database_commands_prepare(Node *statement, bool top_level)
{
	Request request = read_statement(statement);
	Oid db_oid = request.database ? get_database_oid(request.database, true) : InvalidOid;
	LOCKMODE mode = request.command == COMMAND_COPY ? ShareLock : AccessExclusiveLock;

	if (!OidIsValid(db_oid) || !is_allowed(request.command, db_oid, top_level))
		return InvalidOid;
	LockSharedObject(DatabaseRelationId, db_oid, 0, mode);
	if (get_database_oid(request.database, true) != db_oid)
	{
		/* Another session has dropped or renamed it meanwhile. */
		UnlockSharedObject(DatabaseRelationId, db_oid, 0, mode);
		return database_commands_prepare(statement, top_level);
	}
	end_processes(&request, db_oid);
	return request.command == COMMAND_DROP ? db_oid : InvalidOid;
}
