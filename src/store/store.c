/*-------------------------------------------------------------------------
 *
 * store.c
 *		Opens tables, and writes to them and their indexes through the server's interfaces.
 *
 * store_insert() writes to jobq's own indexes directly. Their predicates are known here, so no call
 * has to compile an expression. If a table has more indexes (one that a user has created, or the
 * temporary one of REINDEX CONCURRENTLY), the executor writes to all of them instead.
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
#include "store/store.h"

/* What the executor needs to write to indexes that are not jobq's own. */
typedef struct StoreExecutorState
{
	EState *estate;
	ResultRelInfo *rri;
} StoreExecutorState;

/* Returns how many columns this library expects the table to have at least. */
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
 * Opens a table for reading and writing. The table stays locked in RowExclusiveLock until the
 * transaction ends. The result lives in the current memory context. Raises an error if the table
 * has fewer columns than this library expects.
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
		/* Minor releases have made this struct longer than the header says. */
		t->exec_state->rri = palloc0(sizeof(ResultRelInfo) + 256);
		t->exec_state->rri->type = T_ResultRelInfo;
		InitResultRelInfo(t->exec_state->rri, t->rel, 1, NULL, 0);
		ExecOpenIndices(t->exec_state->rri, table_id == TABLE_JOB);
	}
	list_free(indexes);
	return t;
}

/* Opens the table if *t is still NULL, and returns *t. */
StoreTable *
store_ensure_open(StoreTable **t, JobqTable table_id)
{
	if (*t == NULL)
		*t = store_open(table_id);
	return *t;
}

/* Returns an index of the table, by its number, and opens it if necessary. */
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
 * Closes a table and drops its slots. t can be NULL. A table that was opened for writing stays
 * locked until the transaction ends, unless the transaction has written nothing at all. Otherwise a
 * dequeue that waits for a job would keep VACUUM FULL waiting, and all sessions behind it.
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
 * Returns the n-th slot (0 .. STORE_BATCH_SIZE - 1) for a row to insert. All of its columns are null.
 * The caller sets values with slot_set() and passes the slot to store_insert().
 */
TupleTableSlot *
store_insert_slot(StoreTable *t, int n)
{
	TupleTableSlot *slot = t->insert_slots[n];

	Assert(n >= 0 && n < STORE_BATCH_SIZE);

	if (slot == NULL)
		slot = t->insert_slots[n] =
			MakeSingleTupleTableSlot(RelationGetDescr(t->rel), &TTSOpsVirtual);
	else
		ExecClearTuple(slot);
	memset(slot->tts_isnull, true, RelationGetDescr(t->rel)->natts * sizeof(bool));
	return slot;
}

/*
 * Creates the first n slots for store_insert_slot() in the current memory context, for a caller that
 * inserts many rows, and changes no slot after its insertion. The server builds the row in such a
 * slot at once. From a virtual slot, it would first copy the values.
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

/* Returns the slot for the first row to insert, with a copy of the first natts columns of a row. */
TupleTableSlot *
store_copy_to_insert_slot(StoreTable *t, TupleTableSlot *row, int natts)
{
	TupleTableSlot *slot = store_insert_slot(t, 0);

	slot_getallattrs(row);
	for (int att = 1; att <= natts; att++)
		slot_copy_attr(slot, att, row, att);
	return slot;
}

/* Returns the "schedule" header of a dead letter, or NULL. */
static Jsonb *
schedule_header(TupleTableSlot *dead)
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

/* Returns false if the row does not match the predicate of a partial index. */
static bool
matches_index_predicate(StoreTable *t, int n, TupleTableSlot *slot)
{
	if (t->table_id >= TABLE_HISTORY)
		return n != INDEX_HISTORY_FAILED || !slot->tts_isnull[Anum_history_failures - 1];
	if (t->table_id == TABLE_JOB && (n == INDEX_JOB_UNIQUE_KEY || n == INDEX_JOB_LEAVING))
		return !slot->tts_isnull[Anum_job_unique_key - 1] &&
			   slot_bool(slot, Anum_job_outdated) == (n == INDEX_JOB_LEAVING);
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_KEY)
		return !slot->tts_isnull[Anum_dead_letter_unique_key - 1] &&
			   !slot_bool(slot, Anum_dead_letter_outdated);
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_OPEN)
		return !slot_bool(slot, Anum_dead_letter_outdated) ||
			   strcmp(text_to_cstring(slot_text(slot, Anum_dead_letter_reason)), "expired") == 0;
	if (t->table_id == TABLE_DEAD_LETTER && n == INDEX_DEAD_LETTER_SCHEDULE)
		return schedule_header(slot) != NULL;
	if (t->table_id == TABLE_OUTCOME && n == INDEX_OUTCOME_BAD_RUN)
	{
		JobOutcome outcome = store_outcome_decode(slot_value(slot, Anum_outcome_state));

		return DatumGetInt64(slot_value(slot, Anum_outcome_job_id)) < 0 &&
			   (outcome == OUTCOME_DEAD || outcome == OUTCOME_EXPIRED) &&
			   slot_attisnull(slot, Anum_outcome_revived);
	}
	if (t->table_id == TABLE_JOB && n == INDEX_JOB_EXPIRES)
		return !slot->tts_isnull[Anum_job_expires - 1];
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

/* Copies the columns that an index contains from a row. */
static inline void
form_index_values(Relation index, TupleTableSlot *slot, Datum *values, bool *isnull)
{
	int natts = IndexRelationGetNumberOfAttributes(index);

	for (int i = 0; i < natts; i++)
	{
		AttrNumber attnum = index->rd_index->indkey.values[i];

		if (unlikely(attnum == 0))
		{
			/* Only dead_letter_schedule and dead_letter_error have an expression. */
			if (index->rd_opcintype[i] == INT4OID)
				values[i] = DirectFunctionCall1(jsonb_hash, JsonbPGetDatum(schedule_header(slot)));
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
 * Adds a row to one index. The slot contains the row's tid. With info->ii_Unique, raises 23505 if
 * the index has the key already.
 */
static void
insert_index_entry(StoreTable *t, int n, TupleTableSlot *slot, IndexInfo *info)
{
	Relation index = store_get_index(t, n);
	Datum values[INDEX_MAX_KEYS];
	bool isnull[INDEX_MAX_KEYS];
	/* For a key that has not changed, a btree removes old versions before it splits a page. */
	bool unchanged = index->rd_index->indisunique && !info->ii_Unique;

	Assert(ItemPointerIsValid(&slot->tts_tid));

	form_index_values(index, slot, values, isnull);
	index_insert(index, values, isnull, &slot->tts_tid, t->rel,
				 info->ii_Unique ? UNIQUE_CHECK_YES : UNIQUE_CHECK_NO, unchanged, info);
}

/* Returns the parts of an IndexInfo that a btree reads. The caller frees it. */
static IndexInfo *
make_index_info(StoreTable *t, int n)
{
	IndexInfo *info = makeNode(IndexInfo);

	info->ii_Unique = store_get_index(t, n)->rd_index->indisunique;
	info->ii_ReadyForInserts = true;
	return info;
}

/*
 * Has the executor add a row to all indexes of the table. With conflict, sets it to whether a
 * unique index has the key already; otherwise raises 23505 then.
 *
 * The indexes that are not jobq's own may call functions of the administrator. These need an active
 * snapshot, and before a commit there is none.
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
		*conflict = false; /* The executor sets it only if there is one. */
		list_free(exec_insert_index_tuples_unique_compat(g->rri, slot, g->estate, conflict));
	}
	else
		list_free(exec_insert_index_tuples_compat(g->rri, slot, g->estate));
	ResetPerTupleExprContext(g->estate);
	if (no_snapshot)
		PopActiveSnapshot();
}

/*
 * Adds rows to every index of the table, except to the deferred one. Without new_keys, the caller
 * knows that their unique keys are those of the rows that they replace.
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
 * Inserts up to STORE_BATCH_SIZE rows. The slots come from store_insert_slot() and contain the tids of the rows
 * afterwards. Raises 23505 if a unique index has a key already.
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

/*
 * Adds a speculative row to the unique index that decides whether it can stay. Returns false if the
 * index has the key already.
 */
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
 * Inserts a row if its unique key is free. The slot comes from store_insert_slot(), and arbiter is the
 * index of the key. Returns false if another row has the key, if another transaction is just
 * inserting it, or if conflicts_unchanged() returns false; no row is left behind then. Never waits.
 *
 * conflicts_unchanged() runs while the index contains the new row. No other transaction can take the key
 * meanwhile. It can be NULL.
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
 * Adds a row to the deferred index, which store_insert() has left out. Only the indexed columns of
 * the slot must be set. Can wait for another transaction that has inserted the same key. Raises
 * 23505 if the index has the key already.
 */
void
store_insert_deferred_entry(StoreTable *t, TupleTableSlot *slot, ItemPointer tid)
{
	IndexInfo *info;

	Assert(t->deferred_index >= 0);

	if (t->exec_state)
		return; /* the executor has written to all indexes */
	info = make_index_info(t, t->deferred_index);
	slot->tts_tid = *tid;
	insert_index_entry(t, t->deferred_index, slot, info);
	pfree(info);
}

/*
 * Deletes the row at an address. Returns TM_Ok if this call has deleted it. With wait = false,
 * returns TM_BeingModified if another transaction has locked or deleted the row, and also if the
 * current transaction has only locked it. Raises an error if the current command has inserted the
 * row.
 */
TM_Result
store_delete(StoreTable *t, ItemPointer tid, bool wait)
{
	TM_FailureData failure;

	Assert(CheckRelationLockedByMe(t->rel, RowExclusiveLock, true));

	return table_tuple_delete_compat(t->rel, tid, GetCurrentCommandId(true), wait, &failure);
}

/*
 * Locks the newest version of the row that the slot contains, and reads it into the slot. Waits for
 * transactions that have locked the row. Returns false if the row was deleted; the slot then
 * stays as it is.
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
 * Deletes the row that the slot contains. Waits for transactions that have locked it. If one of
 * them has updated the row, deletes the new version, and reads it into the slot. Returns false if
 * the row was deleted.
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
 * Locks a row. If the result is TM_Ok, the slot (of store_create_slot()) contains the locked version.
 * With wait = false, returns TM_WouldBlock if another transaction has a lock that conflicts.
 * A key-share lock also covers the version that an open transaction has written, for example to
 * extend a lease. Otherwise the next reader of that version would not see the lock. The server
 * waits for locks on that version even with wait = false.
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
 * Deletes a row without waiting, even if the current transaction has locked it before. Returns
 * false if another transaction has locked or deleted the row.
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
	/* this transaction has the lock, so this does not wait either */
	return locked && store_delete(t, tid, true) == TM_Ok;
}

/*
 * Replaces the row at tid, which the caller has locked, by the one in a slot of store_insert_slot(). The
 * slot contains the new address afterwards.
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
	 * A lease keeps its token. To check that the token is unique, each extension would read all
	 * earlier versions of the row that an old snapshot keeps.
	 */
	if (result == TM_Ok && new_entries)
		insert_index_entries(t, &slot, 1, t->table_id != TABLE_LEASE);
	return result;
}
