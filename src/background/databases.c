/*-------------------------------------------------------------------------
 *
 * databases.c
 *		pg_database lookups for the launcher.
 *
 * These functions start their own transactions and read only shared catalogs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "pgstat.h"
#include "storage/lock.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "background/databases.h"

/* The databases that disallowed connections as of the last databases_list(), and when it ran. */
static List *closed_databases = NIL;
static TimestampTz listed_at = 0;

/*
 * Return a DatabaseInfo for every database. The list is allocated in TopMemoryContext, and the
 * caller must free it with list_free_deep().
 */
List *
databases_list(void)
{
	MemoryContext context = CurrentMemoryContext;
	List *databases = NIL;
	Relation rel;
	TableScanDesc scan;
	HeapTuple tuple;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, "list databases");
	StartTransactionCommand();
	(void) GetTransactionSnapshot();
	list_free(closed_databases);
	closed_databases = NIL;
	listed_at = GetCurrentTimestamp();
	rel = table_open(DatabaseRelationId, AccessShareLock);
	scan = table_beginscan_catalog(rel, 0, NULL);
	while (HeapTupleIsValid(tuple = heap_getnext(scan, ForwardScanDirection)))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(tuple);
		DatabaseInfo *database;

		if (form->datconnlimit == -2) /* DROP DATABASE was interrupted */
			continue;
		MemoryContextSwitchTo(TopMemoryContext);
		database = palloc(sizeof(DatabaseInfo));
		database->oid = form->oid;
		database->allows_connections = form->datallowconn;
		database->is_template = form->datistemplate;
		databases = lappend(databases, database);
		if (!database->allows_connections)
			closed_databases = lappend_oid(closed_databases, database->oid);
	}
	table_endscan(scan);
	table_close(rel, AccessShareLock);
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
	pgstat_report_activity(STATE_IDLE, NULL);
	return databases;
}

/* Look up a database by OID in the result of databases_list(). Returns NULL if not found. */
DatabaseInfo *
databases_find(List *databases, Oid oid)
{
	ListCell *lc;

	foreach (lc, databases)
		if (((DatabaseInfo *) lfirst(lc))->oid == oid)
			return lfirst(lc);
	return NULL;
}

/* Check whether a new connection would block on the database's lock. */
static bool
database_is_locked(Oid oid)
{
	MemoryContext context = CurrentMemoryContext;
	LOCKTAG tag;
	bool locked;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, oid, 0);
	StartTransactionCommand();
	locked = LockAcquire(&tag, RowExclusiveLock, false, true) == LOCKACQUIRE_NOT_AVAIL;
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
	return locked;
}

/*
 * Determine whether a background worker could connect to the database right now. We avoid starting
 * a worker in a locked database, because it would tie up a worker slot while waiting, and then fail
 * if the database was being dropped.
 */
DatabaseState
database_state(Oid oid)
{
	int64 age = GetCurrentTimestamp() - listed_at;
	List *databases;
	DatabaseInfo *database;
	DatabaseState state;

	/* The launcher polls every closed database, so let one catalog scan serve them all. */
	if (age >= 0 && age < DATABASE_CLOSED_RETRY_USECS / 2 && list_member_oid(closed_databases, oid))
		return DATABASE_CLOSED;
	if (database_is_locked(oid))
		return DATABASE_LOCKED;
	databases = databases_list();
	database = databases_find(databases, oid);
	state = database == NULL               ? DATABASE_DROPPED
			: database->allows_connections ? DATABASE_OPEN
										   : DATABASE_CLOSED;
	list_free_deep(databases);
	return state;
}
