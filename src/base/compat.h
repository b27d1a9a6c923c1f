/*-------------------------------------------------------------------------
 *
 * compat.h
 *		All differences between PostgreSQL 15 and 19, as small wrappers. No other file uses
 *		PG_VERSION_NUM.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_COMPAT_H
#define JOBQ_COMPAT_H

#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/tableam.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "commands/dbcommands.h"
#include "commands/sequence.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "replication/message.h"
#include "storage/condition_variable.h"
#include "storage/latch.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#if PG_VERSION_NUM >= 170000
#include "storage/procarray.h"
#include "storage/procnumber.h"
#else
#include "storage/backendid.h"
#include "storage/sinvaladt.h"
#endif
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/guc_tables.h"
#include "utils/hsearch.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/wait_event.h"
#if PG_VERSION_NUM >= 160000
#include "varatt.h"
#endif

#if PG_VERSION_NUM < 150000
#error "jobq requires PostgreSQL 15 or later"
#endif

/* Marks a function that does not return. */
#if PG_VERSION_NUM >= 180000
#define JOBQ_NORETURN pg_noreturn
#else
#define JOBQ_NORETURN __attribute__((noreturn))
#endif

static inline IndexScanDesc
index_beginscan_compat(Relation heap, Relation index, Snapshot snapshot, int nkeys)
{
#if PG_VERSION_NUM >= 190000
	return index_beginscan(heap, index, snapshot, NULL, nkeys, 0, 0);
#elif PG_VERSION_NUM >= 180000
	return index_beginscan(heap, index, snapshot, NULL, nkeys, 0);
#else
	return index_beginscan(heap, index, snapshot, nkeys, 0);
#endif
}

/* Begins a scan of all rows of a table. */
static inline TableScanDesc
table_beginscan_compat(Relation table, Snapshot snapshot)
{
#if PG_VERSION_NUM >= 190000
	return table_beginscan(table, snapshot, 0, NULL, 0);
#else
	return table_beginscan(table, snapshot, 0, NULL);
#endif
}

/* Creates or finds a hash table of fixed size in shared memory. Its keys are plain bytes. */
static inline HTAB *
shmem_init_hash_compat(const char *name, int size, HASHCTL *info)
{
#if PG_VERSION_NUM >= 190000
	return ShmemInitHash(name, size, info, HASH_ELEM | HASH_BLOBS);
#else
	return ShmemInitHash(name, size, size, info, HASH_ELEM | HASH_BLOBS);
#endif
}

/*
 * Stops sleeping on a condition variable and wakes another sleeper, if this one may have consumed a
 * signal. Up to version 15 the server does this itself. From 16 on it does not, and its result
 * misses a signal that came while the process slept on another variable. So one more sleeper is
 * always woken there, unless the caller has a fallback for that rare case.
 */
static inline void
condition_variable_cancel_compat(ConditionVariable *cv, bool has_fallback)
{
#if PG_VERSION_NUM >= 160000
	if (ConditionVariableCancelSleep() || !has_fallback)
		ConditionVariableSignal(cv);
#else
	(void) cv;
	ConditionVariableCancelSleep();
#endif
}

/* Declared in libpq/libpq.h, which needs headers of Kerberos on some systems. */
extern bool pq_check_connection(void);

/*
 * Returns false if the client has closed its connection, or has died. The answer is always true for
 * background workers, and on systems that cannot tell. Resets the latch of the process.
 */
static inline bool
client_is_connected_compat(void)
{
	return MyProcPort == NULL || !WaitEventSetCanReportClosed() || pq_check_connection();
}

/* Adds a row to every index of its table. */
static inline List *
exec_insert_index_tuples_compat(ResultRelInfo *rri, TupleTableSlot *slot, EState *estate)
{
#if PG_VERSION_NUM >= 190000
	return ExecInsertIndexTuples(rri, estate, 0, slot, NIL, NULL);
#elif PG_VERSION_NUM >= 160000
	return ExecInsertIndexTuples(rri, slot, estate, false, false, NULL, NIL, false);
#else
	return ExecInsertIndexTuples(rri, slot, estate, false, false, NULL, NIL);
#endif
}

/*
 * Does the same for a speculative row. Sets *conflict if a unique index already contains the key.
 */
static inline List *
exec_insert_index_tuples_unique_compat(ResultRelInfo *rri, TupleTableSlot *slot, EState *estate,
									   bool *conflict)
{
#if PG_VERSION_NUM >= 190000
	return ExecInsertIndexTuples(rri, estate, EIIT_NO_DUPE_ERROR, slot, NIL, conflict);
#elif PG_VERSION_NUM >= 160000
	return ExecInsertIndexTuples(rri, slot, estate, false, true, conflict, NIL, false);
#else
	return ExecInsertIndexTuples(rri, slot, estate, false, true, conflict, NIL);
#endif
}

/* Deletes a row. Waits for a transaction that has locked it, if wait is true. */
static inline TM_Result
table_tuple_delete_compat(Relation rel, ItemPointer tid, CommandId cid, bool wait,
						  TM_FailureData *failure)
{
#if PG_VERSION_NUM >= 190000
	return table_tuple_delete(rel, tid, cid, 0, InvalidSnapshot, InvalidSnapshot, wait, failure);
#else
	return table_tuple_delete(rel, tid, cid, InvalidSnapshot, InvalidSnapshot, wait, failure,
							  false);
#endif
}

/*
 * Replaces a row. Waits for a transaction that has locked it. Sets *new_entries if the new version
 * needs index entries.
 */
static inline TM_Result
table_tuple_update_compat(Relation rel, ItemPointer tid, TupleTableSlot *slot, CommandId cid,
						  bool *new_entries)
{
	TM_FailureData failure;
	LockTupleMode mode;
	TM_Result result;
#if PG_VERSION_NUM >= 190000
	TU_UpdateIndexes which;

	result = table_tuple_update(rel, tid, slot, cid, 0, InvalidSnapshot, InvalidSnapshot, true,
								&failure, &mode, &which);
	*new_entries = which != TU_None;
#elif PG_VERSION_NUM >= 160000
	TU_UpdateIndexes which;

	result = table_tuple_update(rel, tid, slot, cid, InvalidSnapshot, InvalidSnapshot, true,
								&failure, &mode, &which);
	*new_entries = which != TU_None;
#else
	result = table_tuple_update(rel, tid, slot, cid, InvalidSnapshot, InvalidSnapshot, true,
								&failure, &mode, new_entries);
#endif
	return result;
}

/*
 * The state of a jsonb value that is being built. The server has this type from version 19 on.
 */
#if PG_VERSION_NUM < 190000
typedef struct JsonbInState
{
	JsonbValue *result; /* the finished value */
	JsonbParseState *parseState;
} JsonbInState;
#endif

static inline void
push_jsonb_value_compat(JsonbInState *state, JsonbIteratorToken token, JsonbValue *value)
{
#if PG_VERSION_NUM >= 190000
	pushJsonbValue(state, token, value);
#else
	state->result = pushJsonbValue(&state->parseState, token, value);
#endif
}

/* Returns true between the first and the last token of a jsonb value. */
static inline bool
jsonb_in_progress_compat(const JsonbInState *state)
{
	return state->parseState != NULL;
}

/*
 * Writes a message into the WAL, also if the transaction is rolled back. Returns the end of its
 * record.
 */
static inline XLogRecPtr
log_logical_message_compat(const char *prefix, const char *message, size_t size)
{
#if PG_VERSION_NUM >= 170000
	return LogLogicalMessage(prefix, message, size, false, false);
#else
	return LogLogicalMessage(prefix, message, size, false);
#endif
}

static inline AclResult
function_aclcheck_compat(Oid function, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(ProcedureRelationId, function, role, ACL_EXECUTE);
#else
	return pg_proc_aclcheck(function, role, ACL_EXECUTE);
#endif
}

/* Returns true if the role owns the table, or can do everything that its owner can. */
static inline bool
table_ownercheck_compat(Oid table, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_ownercheck(RelationRelationId, table, role);
#else
	return pg_class_ownercheck(table, role);
#endif
}

/* Does the same for an extension. */
static inline bool
extension_ownercheck_compat(Oid extension, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_ownercheck(ExtensionRelationId, extension, role);
#else
	return pg_extension_ownercheck(extension, role);
#endif
}

/* Returns true if the role has the privilege CONNECT on the current database. */
static inline bool
has_connect_privilege_compat(Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(DatabaseRelationId, MyDatabaseId, role, ACL_CONNECT) == ACLCHECK_OK;
#else
	return pg_database_aclcheck(MyDatabaseId, role, ACL_CONNECT) == ACLCHECK_OK;
#endif
}

/* Returns all settings of this process, and sets *n to their number. */
static inline struct config_generic **
guc_variables_compat(int *n)
{
#if PG_VERSION_NUM >= 160000
	return get_guc_variables(n);
#else
	*n = GetNumConfigOptions();
	return get_guc_variables();
#endif
}

/* Returns true if the current user may create databases. */
static inline bool
have_createdb_privilege_compat(void)
{
#if PG_VERSION_NUM >= 160000
	return have_createdb_privilege();
#else
	HeapTuple tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(GetUserId()));
	bool may = superuser();

	if (!HeapTupleIsValid(tuple))
		return may;
	may |= ((Form_pg_authid) GETSTRUCT(tuple))->rolcreatedb;
	ReleaseSysCache(tuple);
	return may;
#endif
}

/* Returns true if this backend holds the heavyweight lock in exactly the given mode. */
static inline bool
lock_held_by_me_compat(const LOCKTAG *tag, LOCKMODE mode)
{
#if PG_VERSION_NUM >= 170000
	return LockHeldByMe(tag, mode, false);
#else
	return LockHeldByMe(tag, mode);
#endif
}

/* Returns the process that runs a transaction, or NULL if it has ended or is prepared. */
static inline PGPROC *
vxid_get_proc_compat(VirtualTransactionId transaction)
{
#if PG_VERSION_NUM >= 170000
	return transaction.procNumber == INVALID_PROC_NUMBER
			   ? NULL
			   : ProcNumberGetProc(transaction.procNumber);
#else
	return BackendIdGetProc(transaction.backendId);
#endif
}

static inline AclResult
schema_aclcheck_compat(Oid schema, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(NamespaceRelationId, schema, role, ACL_USAGE);
#else
	return pg_namespace_aclcheck(schema, role, ACL_USAGE);
#endif
}

/* Returns the index of this process in an array of MaxBackends elements. */
static inline int
backend_index_compat(void)
{
#if PG_VERSION_NUM >= 170000
	return MyProcNumber;
#else
	return MyBackendId - 1;
#endif
}

/*
 * Returns the n-th process of pg_stat_activity, from 1 to pgstat_fetch_stat_numbackends(). It is
 * valid until the transaction ends or pgstat_clear_backend_activity_snapshot() is called.
 */
static inline const PgBackendStatus *
backend_status_compat(int n)
{
#if PG_VERSION_NUM >= 160000
	return &pgstat_get_local_beentry_by_index(n)->backendStatus;
#else
	return &pgstat_fetch_stat_local_beentry(n)->backendStatus;
#endif
}

/* Returns the wait event that pg_stat_activity shows while a session waits for jobs. */
static inline uint32
wait_event_compat(void)
{
#if PG_VERSION_NUM >= 170000
	static uint32 event = 0;

	if (event == 0)
		event = WaitEventExtensionNew("JobqWait");
	return event;
#else
	return PG_WAIT_EXTENSION;
#endif
}

#endif /* JOBQ_COMPAT_H */
