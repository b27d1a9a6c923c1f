/*-------------------------------------------------------------------------
 *
 * store.c
 *		Opens and modifies jobq's tables through the table and index access methods.
 *
 * store_insert() maintains jobq's own indexes directly. Their predicates are hard-coded here to
 * avoid compiling expressions on every call. If a table has any other index, such as one created by
 * the user or by REINDEX CONCURRENTLY, we let PostgreSQL's executor maintain all of them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "base/compat.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "cache/queue_cache.h"
#include "store/error_kind.h"
#include "store/job_outcome.h"
#include "store/store.h"

/* Executor state for a table that has indexes besides jobq's own. */
typedef struct StoreExecutorState
{
	EState *estate;
	ResultRelInfo *rri;
} StoreExecutorState;

/* Return the minimum number of columns that we expect a table to have. */
static int
expected_natts(JobqTable table_id)
{
	switch (table_id)
	{
		case TABLE_JOB:
			return Natts_job;
		case TABLE_READY:
			return Natts_ready;
		case TABLE_DELAYED:
			return Natts_delayed;
		case TABLE_LEASE:
			return Natts_lease;
		case TABLE_FAILURE:
			return Natts_failure;
		case TABLE_STEP:
			return Natts_step;
		case TABLE_DEAD_LETTER:
			return Natts_dead_letter;
		case TABLE_JOB_GROUP:
			return Natts_job_group;
		case TABLE_GROUP_BACKLOG:
			return Natts_group_backlog;
		case TABLE_BLOCKED_GROUP:
			return Natts_blocked_group;
		case TABLE_GROUP_USE:
			return Natts_group_use;
		case TABLE_GROUP_SETTING:
			return Natts_group_setting;
		case TABLE_GROUP_RATE:
			return Natts_group_rate;
		case TABLE_COOL_DOWN:
			return Natts_cool_down;
		case TABLE_UNIQUE_WINDOW:
			return Natts_unique_window;
		case TABLE_DEPENDENCY:
			return Natts_dependency;
		case TABLE_UNRESOLVED:
			return Natts_unresolved;
		case TABLE_MEMBER:
			return Natts_member;
		case TABLE_OUTCOME:
			return Natts_outcome;
		case TABLE_LOST_JOB:
			return Natts_lost_job;
		case TABLE_HISTORY_EXPIRY:
			return Natts_history_expiry;
		default:
			return table_id >= TABLE_HISTORY ? Natts_history : 0;
	}
}

/*
 * Open a table for reading and writing, acquiring RowExclusiveLock until transaction end (but see
 * store_close()). The result is allocated in the current memory context. Raises an error if the
 * table has too few columns.
 */
StoreTable *
store_open(JobqTable table_id)
{
	StoreTable *t = palloc0(sizeof(StoreTable));
	List *indexes;
	int nindexes = 0;

	t->table_id = table_id;
	t->rel = installation_open_table(table_id, RowExclusiveLock);
	if (RelationGetDescr(t->rel)->natts < expected_natts(table_id))
		elog(ERROR, "table %s has too few columns", RelationGetRelationName(t->rel));
	t->nblocks = InvalidBlockNumber;
	t->deferred_index = -1;

	while (nindexes < MAX_INDEXES && OidIsValid(installation_index_oid(table_id, nindexes)))
		nindexes++;
	t->nindexes = nindexes;

	indexes = RelationGetIndexList(t->rel);
	if (list_length(indexes) != nindexes)
	{
		t->exec_state = palloc(sizeof(StoreExecutorState));
		t->exec_state->estate = CreateExecutorState();
		/* Allocate extra space, since ResultRelInfo has been known to grow in minor releases. */
		t->exec_state->rri = palloc0(sizeof(ResultRelInfo) + 256);
		t->exec_state->rri->type = T_ResultRelInfo;
		InitResultRelInfo(t->exec_state->rri, t->rel, 1, NULL, 0);
		ExecOpenIndices(t->exec_state->rri, table_id == TABLE_JOB);
	}
	list_free(indexes);
	return t;
}

/* Return *t, opening the table first if *t is NULL. */
StoreTable *
store_ensure_open(StoreTable **t, JobqTable table_id)
{
	if (*t == NULL)
		*t = store_open(table_id);
	return *t;
}

/* Return the table's nth index, opening it if necessary. */
Relation
store_get_index(StoreTable *t, int n)
{
	LOCKMODE mode = t->release_lockmode == AccessShareLock ? AccessShareLock : RowExclusiveLock;

	Assert(n >= 0 && n < t->nindexes);

	if (t->indexes[n] == NULL)
		t->indexes[n] = index_open(installation_index_oid(t->table_id, n), mode);
	return t->indexes[n];
}

/*
 * Close a table and drop its slots. This is a no-op if t is NULL.
 *
 * A table opened for writing normally stays locked until transaction end, but we release the lock
 * if the transaction hasn't written anything. Otherwise, a dequeue waiting for a job would block
 * VACUUM FULL, and every session queued behind it.
 */
void
store_close(StoreTable *t)
{
	if (t == NULL)
		return;
	if (t->release_lockmode == NoLock && !TransactionIdIsValid(GetTopTransactionIdIfAny()))
		t->release_lockmode = RowExclusiveLock;
	for (int i = 0; i < STORE_BATCH_SIZE; i++)
		if (t->insert_slots[i])
			ExecDropSingleTupleTableSlot(t->insert_slots[i]);
	if (t->read_slot)
		ExecDropSingleTupleTableSlot(t->read_slot);
	if (t->exec_state)
	{
		ExecCloseIndices(t->exec_state->rri);
		FreeExecutorState(t->exec_state->estate);
		pfree(t->exec_state->rri);
	}
	for (int i = 0; i < t->nindexes; i++)
		if (t->indexes[i])
			index_close(t->indexes[i], t->release_lockmode);
	table_close(t->rel, t->release_lockmode);
	pfree(t);
}

/*
 * Return the table's nth insert slot (n < STORE_BATCH_SIZE), with all columns set to NULL. Fill it
 * in with slot_set() and pass it to store_insert().
 */
TupleTableSlot *
store_insert_slot(StoreTable *t, int n)
{
	TupleTableSlot *slot;

	Assert(n >= 0 && n < STORE_BATCH_SIZE);

	slot = t->insert_slots[n];
	if (slot == NULL)
		slot = t->insert_slots[n] =
			MakeSingleTupleTableSlot(RelationGetDescr(t->rel), &TTSOpsVirtual);
	else
		ExecClearTuple(slot);
	memset(slot->tts_isnull, true, RelationGetDescr(t->rel)->natts * sizeof(bool));
	return slot;
}

/*
 * Create the first n insert slots as heap tuple slots, in the current memory context. This speeds
 * up bulk inserts, because the tuple is formed directly instead of first copying the values as a
 * virtual slot would. The caller must not modify a slot after inserting it.
 */
void
store_init_insert_slots(StoreTable *t, int n)
{
	Assert(n <= STORE_BATCH_SIZE);

	for (int i = 0; i < n; i++)
		if (t->insert_slots[i] == NULL)
			t->insert_slots[i] =
				MakeSingleTupleTableSlot(RelationGetDescr(t->rel), &TTSOpsHeapTuple);
}

/* Copy the first natts columns of row into the table's first insert slot, and return that slot. */
TupleTableSlot *
store_copy_to_insert_slot(StoreTable *t, TupleTableSlot *row, int natts)
{
	TupleTableSlot *slot = store_insert_slot(t, 0);

	slot_getallattrs(row);
	for (int att = 1; att <= natts; att++)
		slot_copy_attr(slot, att, row, att);
	return slot;
}

/* Return the "schedule" header of a dead letter, or NULL. */
static Jsonb *
get_schedule_header(TupleTableSlot *dead)
{
	bool isnull;
	Datum datum = slot_datum(dead, Anum_dead_letter_headers, &isnull);
	Jsonb *headers = isnull ? NULL : DatumGetJsonbP(datum);
	JsonbValue value;

	if (headers == NULL || !JB_ROOT_IS_OBJECT(headers) ||
		!getKeyJsonValueFromContainer(&headers->root, "schedule", strlen("schedule"), &value))
		return NULL;
	return JsonbValueToJsonb(&value);
}

/* Does the tuple belong in the table's nth index? Always true unless the index is partial. */
static bool
matches_index_predicate(StoreTable *t, int n, TupleTableSlot *slot)
{
	if (t->table_id >= TABLE_HISTORY)
		return n != INDEX_HISTORY_FAILED || !slot->tts_isnull[Anum_history_failures - 1];
	if (t->table_id == TABLE_JOB && (n == INDEX_JOB_UNIQUE_KEY || n == INDEX_JOB_OUTGOING))
		return !slot->tts_isnull[Anum_job_unique_key - 1] &&
			   slot_bool(slot, Anum_job_outdated) == (n == INDEX_JOB_OUTGOING);
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_KEY)
		return !slot->tts_isnull[Anum_dead_letter_unique_key - 1] &&
			   !slot_bool(slot, Anum_dead_letter_outdated);
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_OPEN)
		return !slot_bool(slot, Anum_dead_letter_outdated) ||
			   strcmp(text_to_cstring(slot_text(slot, Anum_dead_letter_reason)), "expired") == 0;
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_SCHEDULE)
		return get_schedule_header(slot) != NULL;
	if (t->table_id == TABLE_OUTCOME && n == INDEX_OUTCOME_BAD_RUN)
	{
		JobOutcome outcome = store_outcome_decode(slot_value(slot, Anum_outcome_state));

		return DatumGetInt64(slot_value(slot, Anum_outcome_job_id)) < 0 &&
			   (outcome == OUTCOME_DEAD || outcome == OUTCOME_EXPIRED) &&
			   slot_attisnull(slot, Anum_outcome_revived);
	}
	if (t->table_id == TABLE_JOB && n == INDEX_JOB_EXPIRES)
		return !slot->tts_isnull[Anum_job_expires - 1];
	if (t->table_id == TABLE_JOB && n == INDEX_JOB_UNRUNNABLE)
		return slot_bool(slot, Anum_job_no_handler) || slot_bool(slot, Anum_job_no_transaction);
	if (t->table_id == TABLE_STEP && n == INDEX_STEP_QUEUE)
		return !slot->tts_isnull[Anum_step_queue_id - 1];
	if (t->table_id == TABLE_LEASE && n == INDEX_LEASE_HOLDER)
		return !slot->tts_isnull[Anum_lease_holder - 1];
	if (t->table_id == TABLE_READY && n == INDEX_READY_JOB)
		return DatumGetInt16(slot->tts_values[Anum_ready_lane - 1]) != LANE_FRESH;
	if (t->table_id == TABLE_DEPENDENCY && n == INDEX_DEPENDENCY_FAILED)
		return !slot->tts_isnull[Anum_dependency_ended - 1];
	return true;
}

/* Extract an index's column values from a tuple, like FormIndexDatum(). */
static inline void
form_index_values(Relation index, TupleTableSlot *slot, Datum *values, bool *isnull)
{
	int natts = IndexRelationGetNumberOfAttributes(index);

	for (int i = 0; i < natts; i++)
	{
		AttrNumber attnum = index->rd_index->indkey.values[i];

		if (unlikely(attnum == 0))
		{
			/* The only expression indexes are dead_letter_schedule and dead_letter_error. */
			if (index->rd_opcintype[i] == INT4OID)
				values[i] =
					DirectFunctionCall1(jsonb_hash, JsonbPGetDatum(get_schedule_header(slot)));
			else
				values[i] = PointerGetDatum(store_error_kind(store_dead_letter_error(slot)));
			isnull[i] = false;
			continue;
		}
		values[i] = slot->tts_values[attnum - 1];
		isnull[i] = slot->tts_isnull[attnum - 1];
	}
}

/*
 * Insert an entry into one index. slot->tts_tid must be valid. If info->ii_Unique is set, a
 * duplicate key raises 23505.
 */
static void
insert_index_entry(StoreTable *t, int n, TupleTableSlot *slot, IndexInfo *info)
{
	Relation index = store_get_index(t, n);
	Datum values[INDEX_MAX_KEYS];
	bool isnull[INDEX_MAX_KEYS];
	/* Hint that the key is unchanged, so that the B-tree removes old versions before splitting. */
	bool unchanged = index->rd_index->indisunique && !info->ii_Unique;

	Assert(ItemPointerIsValid(&slot->tts_tid));

	form_index_values(index, slot, values, isnull);
	index_insert(index, values, isnull, &slot->tts_tid, t->rel,
				 info->ii_Unique ? UNIQUE_CHECK_YES : UNIQUE_CHECK_NO, unchanged, info);
}

/* Build a minimal IndexInfo, with just the fields a B-tree needs. The caller must free it. */
static IndexInfo *
make_index_info(StoreTable *t, int n)
{
	IndexInfo *info = makeNode(IndexInfo);

	info->ii_Unique = store_get_index(t, n)->rd_index->indisunique;
	info->ii_ReadyForInserts = true;
	return info;
}

/*
 * Use the executor to insert a tuple into all of the table's indexes. A unique violation is
 * reported in *conflict, or raises 23505 if conflict is NULL.
 *
 * User-created indexes may call arbitrary functions, which need an active snapshot. There is none
 * during pre-commit, so we push one if necessary.
 */
static void
insert_entries_via_executor(StoreTable *t, TupleTableSlot *slot, bool *conflict)
{
	StoreExecutorState *g = t->exec_state;
	bool no_snapshot = !ActiveSnapshotSet();

	if (no_snapshot)
		PushActiveSnapshot(GetLatestSnapshot());
	GetPerTupleExprContext(g->estate)->ecxt_scantuple = slot;
	if (conflict)
	{
		*conflict = false; /* the executor only ever sets this to true */
		list_free(exec_insert_index_tuples_unique_compat(g->rri, slot, g->estate, conflict));
	}
	else
		list_free(exec_insert_index_tuples_compat(g->rri, slot, g->estate));
	ResetPerTupleExprContext(g->estate);
	if (no_snapshot)
		PopActiveSnapshot();
}

/*
 * Insert tuples into all of the table's indexes except t->deferred_index. The caller may pass
 * check_unique = false if the tuples have the same unique keys as the versions they replace.
 */
static void
insert_index_entries(StoreTable *t, TupleTableSlot **slots, int n, bool check_unique)
{
	if (t->exec_state)
	{
		for (int i = 0; i < n; i++)
			insert_entries_via_executor(t, slots[i], NULL);
		return;
	}
	for (int index = 0; index < t->nindexes; index++)
	{
		IndexInfo *info = NULL;

		for (int i = 0; i < n; i++)
		{
			if (index == t->deferred_index || !matches_index_predicate(t, index, slots[i]))
				continue;
			if (info == NULL)
			{
				info = make_index_info(t, index);
				info->ii_Unique &= check_unique;
			}
			insert_index_entry(t, index, slots[i], info);
		}
		if (info)
			pfree(info);
	}
}

/*
 * Insert up to STORE_BATCH_SIZE tuples, from slots obtained with store_insert_slot(). On return,
 * each slot's tts_tid is set. Raises 23505 on a unique violation.
 */
void
store_insert(StoreTable *t, TupleTableSlot **slots, int n)
{
	CommandId cid = GetCurrentCommandId(true);

	Assert(n <= STORE_BATCH_SIZE);
	Assert(CheckRelationLockedByMe(t->rel, RowExclusiveLock, true));

	for (int i = 0; i < n; i++)
		if (TTS_EMPTY(slots[i]))
			ExecStoreVirtualTuple(slots[i]);
	DEBUG_DISK_FULL(RelationGetRelid(t->rel));
	if (n == 1)
		table_tuple_insert(t->rel, slots[0], cid, 0, NULL);
	else
		table_multi_insert(t->rel, slots, n, cid, 0, NULL);
	insert_index_entries(t, slots, n, true);
}

/* Insert a speculative tuple into the arbiter index. Returns false if the key conflicts. */
static bool
insert_arbiter_entry(StoreTable *t, int n, TupleTableSlot *slot)
{
	Relation index = store_get_index(t, n);
	IndexInfo *info = make_index_info(t, n);
	Datum values[INDEX_MAX_KEYS];
	bool isnull[INDEX_MAX_KEYS];
	bool unique;

	form_index_values(index, slot, values, isnull);
	unique = index_insert(index, values, isnull, &slot->tts_tid, t->rel, UNIQUE_CHECK_PARTIAL,
						  false, info);
	pfree(info);
	return unique;
}

/*
 * Speculatively insert a tuple, without ever waiting. The slot must come from store_insert_slot(),
 * and arbiter is the unique index to check. Returns false, leaving no row behind, if the key
 * exists, is being inserted concurrently, or is rejected by validate().
 *
 * The optional validate() callback runs while our entry is in the index, so no other transaction
 * can take the key in the meantime.
 */
bool
store_insert_unique(StoreTable *t, int arbiter, TupleTableSlot *slot,
					bool (*validate)(void *arg, TupleTableSlot *slot), void *arg)
{
	TransactionId xid = GetCurrentTransactionId();
	uint32 token = SpeculativeInsertionLockAcquire(xid);
	bool conflict;

	Assert(CheckRelationLockedByMe(t->rel, RowExclusiveLock, true));
	Assert(t->deferred_index < 0);

	if (TTS_EMPTY(slot))
		ExecStoreVirtualTuple(slot);
	table_tuple_insert_speculative(t->rel, slot, GetCurrentCommandId(true), 0, NULL, token);
	if (t->exec_state)
		insert_entries_via_executor(t, slot, &conflict);
	else
		conflict = !insert_arbiter_entry(t, arbiter, slot);
	if (!conflict && validate)
		conflict = !validate(arg, slot);
	table_tuple_complete_speculative(t->rel, slot, token, !conflict);
	SpeculativeInsertionLockRelease(xid);
	if (!conflict && !t->exec_state)
	{
		t->deferred_index = arbiter;
		insert_index_entries(t, &slot, 1, true);
		t->deferred_index = -1;
	}
	return !conflict;
}

/*
 * Insert the t->deferred_index entry that store_insert() skipped. Only the indexed columns need to
 * be set in the slot. This may wait for a concurrent transaction that inserted the same key, and
 * raises 23505 on a duplicate.
 */
void
store_insert_deferred_entry(StoreTable *t, TupleTableSlot *slot, ItemPointer tid)
{
	IndexInfo *info;

	Assert(t->deferred_index >= 0);

	if (t->exec_state)
		return; /* the executor already updated every index */
	info = make_index_info(t, t->deferred_index);
	slot->tts_tid = *tid;
	insert_index_entry(t, t->deferred_index, slot, info);
	pfree(info);
}

/*
 * Delete the tuple at tid, returning TM_Ok on success. If wait is false, returns TM_BeingModified
 * when another transaction has locked or deleted the tuple, and even when the only lock is our own.
 * It is an error to delete a tuple inserted by the current command.
 */
TM_Result
store_delete(StoreTable *t, ItemPointer tid, bool wait)
{
	TM_FailureData failure;

	Assert(CheckRelationLockedByMe(t->rel, RowExclusiveLock, true));

	return table_tuple_delete_compat(t->rel, tid, GetCurrentCommandId(true), wait, &failure);
}

/*
 * Lock the latest version of the row in slot, waiting if necessary, and load that version into the
 * slot. Returns false, leaving the slot unchanged, if the row has been deleted.
 */
bool
store_lock_latest(StoreTable *t, TupleTableSlot *slot, LockTupleMode mode)
{
	ItemPointerData tid = slot->tts_tid;
	TupleTableSlot *newest = store_create_slot(t);
	TM_FailureData failure;
	bool found =
		table_tuple_lock(t->rel, &tid, InvalidSnapshot, newest, GetCurrentCommandId(true), mode,
						 LockWaitBlock, TUPLE_LOCK_FLAG_FIND_LAST_VERSION, &failure) == TM_Ok;

	if (found)
		ExecCopySlot(slot, newest);
	ExecDropSingleTupleTableSlot(newest);
	return found;
}

/*
 * Delete the row in slot, waiting for any lockers. If it was concurrently updated, delete the
 * latest version and load that into the slot. Returns false if the row was already deleted.
 */
bool
store_delete_latest(StoreTable *t, TupleTableSlot *slot)
{
	TM_Result result;

	do
		result = store_delete(t, &slot->tts_tid, true);
	while (result == TM_Updated && store_lock_latest(t, slot, LockTupleExclusive));
	return result == TM_Ok;
}

/*
 * Lock a tuple. On TM_Ok, the locked version is in slot, which must come from store_create_slot().
 * If wait is false, returns TM_WouldBlock when another transaction holds a conflicting lock.
 *
 * A key-share lock also follows the update chain to uncommitted versions, such as one written by a
 * lease extension. Otherwise, readers of the new version wouldn't see our lock. Note that
 * PostgreSQL waits for locks on those versions even if wait is false.
 */
TM_Result
store_lock(StoreTable *t, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot,
		   LockTupleMode mode, bool wait)
{
	TM_FailureData failure;

	return table_tuple_lock(t->rel, tid, snapshot, slot, GetCurrentCommandId(true), mode,
							wait ? LockWaitBlock : LockWaitSkip,
							mode == LockTupleKeyShare ? TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS : 0,
							&failure);
}

/*
 * Delete a tuple without waiting. Unlike store_delete(), this works if we have locked the tuple
 * ourselves. Returns false if another transaction has locked or deleted it.
 */
bool
store_try_delete(StoreTable *t, ItemPointer tid, Snapshot snapshot)
{
	TupleTableSlot *slot;
	bool locked;

	if (store_delete(t, tid, false) == TM_Ok)
		return true;
	slot = store_create_slot(t);
	locked = store_lock(t, tid, snapshot, slot, LockTupleExclusive, false) == TM_Ok;
	ExecDropSingleTupleTableSlot(slot);
	/* We hold the tuple lock now, so the delete won't actually wait. */
	return locked && store_delete(t, tid, true) == TM_Ok;
}

/*
 * Update the tuple at tid, which the caller must have locked. The new version is in slot, which
 * must come from store_insert_slot(). On return, slot->tts_tid is its TID.
 */
TM_Result
store_update(StoreTable *t, ItemPointer tid, TupleTableSlot *slot)
{
	TM_Result result;
	bool new_entries;

	Assert(CheckRelationLockedByMe(t->rel, RowExclusiveLock, true));

	if (TTS_EMPTY(slot))
		ExecStoreVirtualTuple(slot);
	DEBUG_DISK_FULL(RelationGetRelid(t->rel));
	result = table_tuple_update_compat(t->rel, tid, slot, GetCurrentCommandId(true), &new_entries);
	/*
	 * Skip the uniqueness check for leases, whose token never changes. It would make every lease
	 * extension visit all the dead versions that an old snapshot is keeping around.
	 */
	if (result == TM_Ok && new_entries)
		insert_index_entries(t, &slot, 1, t->table_id != TABLE_LEASE);
	return result;
}
