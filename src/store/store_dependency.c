/*-------------------------------------------------------------------------
 *
 * store_dependency.c
 *		Dependencies between jobs: the rows of jobq_internal.dependency and
 *		jobq_internal.unresolved.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

#include "store/store.h"
#include "store/store_dependency.h"

/*
 * When looking for a job's remaining dependencies, check this many index entries after the one that
 * just finished before widening the search.
 */
#define MAX_NEARBY_ENTRIES 32

/*
 * Fill an empty insert slot with a dependency row. The outcome code is stored in uppercase if the
 * dependency has finished but still keeps the dependent pending.
 */
void
store_dependency_fill(TupleTableSlot *slot, int32 queue_id, int64 job_id, int64 on_job,
					  JobOutcome outcome, bool keeps_pending)
{
	char letter = DatumGetChar(store_outcome_encode(outcome));

	slot_set(slot, Anum_dependency_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_dependency_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_dependency_on_job, Int64GetDatum(on_job));
	if (outcome != OUTCOME_NONE)
		slot_set(slot, Anum_dependency_ended,
				 CharGetDatum(keeps_pending ? pg_ascii_toupper((unsigned char) letter) : letter));
}

void
store_dependency_read(TupleTableSlot *slot, DependencyRow *row)
{
	bool isnull;
	Datum ended = slot_datum(slot, Anum_dependency_ended, &isnull);

	row->tid = slot->tts_tid;
	row->job_id = DatumGetInt64(slot_value(slot, Anum_dependency_job_id));
	row->queue_id = DatumGetInt32(slot_value(slot, Anum_dependency_queue_id));
	row->on_job = DatumGetInt64(slot_value(slot, Anum_dependency_on_job));
	row->outcome = isnull ? OUTCOME_NONE : store_outcome_decode(ended);
	row->keeps_pending = isnull || DatumGetChar(ended) < 'a';
	row->since = slot_attisnull(slot, Anum_dependency_since)
					 ? row->job_id
					 : DatumGetInt64(slot_value(slot, Anum_dependency_since));
}

/* Begin a scan of a job's dependencies. */
void
store_dependencies_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot, int64 job_id)
{

	store_scan_by_id(scan, dependency, INDEX_DEPENDENCY_PKEY, snapshot, job_id);
}

static void
init_dependent_scan_keys(ScanKey keys, int64 on_job, int64 from_job)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(on_job));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(from_job));
}

/* Begin a scan of a job's dependents, in ID order. */
void
store_dependents_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot, int64 on_job)
{
	ScanKeyData keys[2];

	init_dependent_scan_keys(keys, on_job, PG_INT64_MIN);
	store_scan_begin(scan, dependency, INDEX_DEPENDENCY_ON, snapshot, keys, 2);
}

/* Restart the scan for on_job's dependents with IDs >= from_job. Cheaper than a new scan. */
void
store_dependents_rescan(StoreScan *scan, int64 on_job, int64 from_job)
{
	ScanKeyData keys[2];

	init_dependent_scan_keys(keys, on_job, from_job);
	index_rescan(scan->desc, keys, 2, NULL, 0);
}

/*
 * Is the batch open? An open batch has a dependency on itself, which we return in *row unless row
 * is NULL.
 */
bool
store_batch_is_open(StoreTable *dependency, Snapshot snapshot, int64 batch, DependencyRow *row)
{
	ScanKeyData keys[2];
	StoreScan scan;
	bool found;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(batch));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(batch));
	store_scan_begin(&scan, dependency, INDEX_DEPENDENCY_PKEY, snapshot, keys, 2);
	found = store_scan_next(&scan);
	if (found && row)
		store_dependency_read(scan.slot, row);
	store_scan_end(&scan);
	return found;
}

/*
 * Insert a row into jobq_internal.unresolved. from_job is 0 if the work applies to the job itself.
 * since is 0 except for cancellations.
 */
void
store_unresolved_insert(StoreTable *unresolved, int64 seq, int64 job_id, int64 from_job,
						bool cancels, int64 since)
{
	TupleTableSlot *slot = store_insert_slot(unresolved, 0);

	slot_set(slot, Anum_unresolved_seq, Int64GetDatum(seq));
	slot_set(slot, Anum_unresolved_job_id, Int64GetDatum(job_id));
	if (from_job != 0)
		slot_set(slot, Anum_unresolved_from_job, Int64GetDatum(from_job));
	slot_set(slot, Anum_unresolved_cancels, BoolGetDatum(cancels));
	slot_set(slot, Anum_unresolved_since, Int64GetDatum(since));
	store_insert(unresolved, &slot, 1);
}

/* Begin a scan of the deferred cancellations in jobq_internal.unresolved, oldest first. */
void
store_cancellations_scan(StoreScan *scan, StoreTable *unresolved, Snapshot snapshot)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_BOOLEQ, BoolGetDatum(true));
	store_scan_begin(scan, unresolved, INDEX_UNRESOLVED_SEQ, snapshot, &key, 1);
}

/* State for counting the dependencies that keep a job pending. */
typedef struct BlockingDependencyScan
{
	StoreTable *table;
	SnapshotData dirty_snapshot;
	int64 job_id;
	int nwanted;
	int nfound; /* blocking rows found, excluding any being deleted */
} BlockingDependencyScan;

/*
 * Count the blocking dependencies that match the on_job scan key, stopping once we have
 * state->nwanted. Reads at most limit index entries, unless limit is 0.
 */
static void
count_blocking_dependencies(BlockingDependencyScan *state, ScanKey on_job, bool forward, int limit)
{
	ScanDirection direction = forward ? ForwardScanDirection : BackwardScanDirection;
	ScanKeyData keys[2];
	StoreScan scan;
	int entries = 0;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(state->job_id));
	keys[1] = *on_job;
	store_scan_begin(&scan, state->table, INDEX_DEPENDENCY_PKEY, &state->dirty_snapshot, keys, 2);
	while (state->nfound < state->nwanted && (limit == 0 || entries++ < limit) &&
		   index_getnext_tid(scan.desc, direction) != NULL)
	{
		DependencyRow row;

		CHECK_FOR_INTERRUPTS();
		if (!index_fetch_heap(scan.desc, scan.slot))
			continue;
		store_dependency_read(scan.slot, &row);
		if (!TransactionIdIsValid(state->dirty_snapshot.xmin) &&
			!TransactionIdIsValid(state->dirty_snapshot.xmax) && row.keeps_pending)
			state->nfound++;
	}
	store_scan_end(&scan);
}

/*
 * Return true if the job is still blocked by at least n dependencies. We count only rows that are
 * committed or were inserted by us, and that no transaction is deleting.
 *
 * The search starts at start_job, the dependency that just finished. Regardless of the order in
 * which dependencies finish, there are usually few dead index entries between it and the nearest
 * live one.
 */
bool
store_has_blocking_dependencies(StoreTable *dependency, int64 job_id, int64 start_job, int n)
{
	BlockingDependencyScan state = {.table = dependency, .job_id = job_id, .nwanted = n};
	ScanKeyData self_key;
	ScanKeyData from_key;
	ScanKeyData before_key;

	ScanKeyInit(&self_key, 2, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&from_key, 2, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(start_job));
	ScanKeyInit(&before_key, 2, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(start_job));
	InitDirtySnapshot(state.dirty_snapshot);
	count_blocking_dependencies(&state, &from_key, true, MAX_NEARBY_ENTRIES);
	/*
	 * An open batch is kept pending by its dependency on itself. Look that row up directly, since a
	 * scan could have to cross any number of dead entries for former members to reach it.
	 */
	if (state.nfound < n && start_job > job_id)
		count_blocking_dependencies(&state, &self_key, true, 0);
	if (state.nfound < n)
	{
		/* Reset the count, because these scans will revisit the rows counted above. */
		state.nfound = 0;
		count_blocking_dependencies(&state, &before_key, false, 0);
		if (state.nfound < n)
			count_blocking_dependencies(&state, &from_key, true, 0);
	}
	return state.nfound >= n;
}
