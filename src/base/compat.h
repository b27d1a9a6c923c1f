/*-------------------------------------------------------------------------
 *
 * compat.h
 *		Thin wrappers that hide the API differences among PostgreSQL 15 through 19.
 *
 * No other file may use PG_VERSION_NUM.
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
#include "commands/defrem.h"
#include "commands/sequence.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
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
#if PG_VERSION_NUM >= 180000
#include "tcop/backend_startup.h"
#else
#include "postmaster/postmaster.h"
#endif
#include "tcop/pquery.h"
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/guc_tables.h"
#include "utils/hsearch.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timeout.h"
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

/* Begin a sequential scan with no scan keys. */
static inline TableScanDesc
table_beginscan_compat(Relation table, Snapshot snapshot)
{
#if PG_VERSION_NUM >= 190000
	return table_beginscan(table, snapshot, 0, NULL, 0);
#else
	return table_beginscan(table, snapshot, 0, NULL);
#endif
}

/* Create or attach to a fixed-size shared hash table with binary keys. */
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
 * Cancel a condition variable sleep, forwarding any signal that we may have consumed to another
 * waiter.
 *
 * PostgreSQL 15 forwards the signal itself. Later versions only report whether we were signaled,
 * and miss a signal that arrived while we were sleeping on a different condition variable. On those
 * versions we therefore wake another waiter unconditionally, unless the caller has a fallback for
 * that rare case.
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

/* Declared here because libpq/libpq.h requires Kerberos headers on some systems. */
extern bool pq_check_connection(void);

/*
 * Check whether the client is still connected. Always returns true in background workers and on
 * platforms that can't detect a closed socket. Note that this resets our latch.
 */
static inline bool
client_is_connected_compat(void)
{
	return MyProcPort == NULL || !WaitEventSetCanReportClosed() || pq_check_connection();
}

/* Insert index entries for a new heap tuple. */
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
 * Like exec_insert_index_tuples_compat(), but for a speculative insertion. Sets *conflict instead
 * of raising an error if a unique index already contains the key.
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

/* Delete a tuple. If wait is true, block until any conflicting transaction has finished. */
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
 * Update a tuple, waiting for any conflicting transaction. Sets *new_entries if the caller must
 * insert index entries for the new version.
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

/* State for building a jsonb value. PostgreSQL 19 and later define this type themselves. */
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

/* Does the value under construction still have an unclosed object or array? */
static inline bool
jsonb_in_progress_compat(const JsonbInState *state)
{
	return state->parseState != NULL;
}

/* Write a non-transactional logical message to the WAL. Returns the record's end LSN. */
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

/* Does the role have the privileges of the table's owner? */
static inline bool
table_ownercheck_compat(Oid table, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_ownercheck(RelationRelationId, table, role);
#else
	return pg_class_ownercheck(table, role);
#endif
}

/* Does the role have the privileges of the extension's owner? */
static inline bool
extension_ownercheck_compat(Oid extension, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_ownercheck(ExtensionRelationId, extension, role);
#else
	return pg_extension_ownercheck(extension, role);
#endif
}

/* Does the role have CONNECT privilege on the current database? */
static inline bool
has_connect_privilege_compat(Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(DatabaseRelationId, MyDatabaseId, role, ACL_CONNECT) == ACLCHECK_OK;
#else
	return pg_database_aclcheck(MyDatabaseId, role, ACL_CONNECT) == ACLCHECK_OK;
#endif
}

/* Return the array of all GUC variables, and set *n to its length. */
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

/* Is the current user allowed to create databases? */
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

/* Does this backend hold the heavyweight lock in exactly the given mode? */
static inline bool
lock_held_by_me_compat(const LOCKTAG *tag, LOCKMODE mode)
{
#if PG_VERSION_NUM >= 170000
	return LockHeldByMe(tag, mode, false);
#else
	return LockHeldByMe(tag, mode);
#endif
}

/* Return the PGPROC for a virtual transaction, or NULL if it is prepared or its backend is gone. */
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

/* Return this backend's zero-based index, for use with arrays of size MaxBackends. */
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
 * Return the nth pg_stat_activity entry, where n ranges from 1 to pgstat_fetch_stat_numbackends().
 * The pointer is valid until the end of the transaction or the next
 * pgstat_clear_backend_activity_snapshot().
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

/* Return when statement_timeout or transaction_timeout will end this statement, or DT_NOEND. */
static inline TimestampTz
statement_deadline_compat(void)
{
	TimestampTz deadline = DT_NOEND;

	if (get_timeout_active(STATEMENT_TIMEOUT))
		deadline = get_timeout_finish_time(STATEMENT_TIMEOUT);
#if PG_VERSION_NUM >= 170000
	if (get_timeout_active(TRANSACTION_TIMEOUT))
	{
		TimestampTz finish = get_timeout_finish_time(TRANSACTION_TIMEOUT);

		deadline = Min(deadline, finish);
	}
#endif
	return deadline;
}

/* Return the wait event to show in pg_stat_activity while waiting for jobs. */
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

/* Return the table that the statement would repack concurrently, or NULL. */
static inline RangeVar *
concurrent_repack_target_compat(Node *statement)
{
#if PG_VERSION_NUM >= 190000
	RepackStmt *repack = (RepackStmt *) statement;

	if (IsA(statement, RepackStmt) && repack->relation)
		foreach_node(DefElem, option,
					 repack->params) if (strcmp(option->defname, "concurrently") == 0 &&
										 defGetBoolean(option)) return repack->relation->relation;
#endif
	return NULL;
}

/* The flag that lets a background worker connect as a role without LOGIN, or 0 if there is none. */
#if PG_VERSION_NUM >= 170000
#define BYPASS_LOGIN_CHECK_COMPAT BGWORKER_BYPASS_ROLELOGINCHECK
#else
#define BYPASS_LOGIN_CHECK_COMPAT 0
#endif

/* The error of transaction_timeout, which PostgreSQL 17 added. */
#define ERRCODE_TRANSACTION_TIMEOUT_COMPAT MAKE_SQLSTATE('2', '5', 'P', '0', '4')

/* Is any part of log_connections on? */
static inline bool
logs_connections_compat(void)
{
#if PG_VERSION_NUM >= 180000
	return log_connections != 0;
#else
	return Log_connections;
#endif
}

/* Can "member" switch to "role" with SET ROLE? */
static inline bool
member_can_set_role_compat(Oid member, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return member_can_set_role(member, role);
#else
	return is_member_of_role(member, role);
#endif
}

/* Run a portal to completion as a top-level statement, discarding its rows. */
static inline void
portal_run_compat(Portal portal, QueryCompletion *completion)
{
#if PG_VERSION_NUM >= 180000
	(void) PortalRun(portal, FETCH_ALL, true, None_Receiver, None_Receiver, completion);
#else
	(void) PortalRun(portal, FETCH_ALL, true, true, None_Receiver, None_Receiver, completion);
#endif
}

#endif /* JOBQ_COMPAT_H */
