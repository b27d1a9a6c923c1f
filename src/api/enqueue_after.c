/*-------------------------------------------------------------------------
 *
 * enqueue_after.c
 *		Handles enqueue()'s after, after_dead and batch arguments, and jobq.close_batch().
 *
 * A dependency enqueued by another transaction can finish before we commit. We therefore record
 * each such dependency and recheck it at commit (see dependency_resolve.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/sysattr.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/timestamp.h"

#include "api/enqueue_after.h"
#include "base/args.h"
#include "base/debug.h"
#include "base/limits.h"
#include "cache/privileges.h"
#include "jobs/transition.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/outcome.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"
#include "store/store_outcome.h"
#include "store/store_ticket.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_close_batch);

/* Advisory lock class used when closing a batch. See also job_lock.c. */
#define BATCH_CLOSE_LOCK_CLASS 0x4a53
/* Beyond this many batches per transaction, skip locking to avoid filling the lock table. */
#define MAX_BATCH_CLOSE_LOCKS 1000

/*
 * State for looking up jobs by ID. We use a single snapshot for all tables, because a job can move
 * between them concurrently.
 */
typedef struct JobLookup
{
	Snapshot snapshot;
	StoreTable *job_table;
	StoreTable *delayed_table;
	StoreTable *dependency_table;
	TupleTableSlot *job_slot; /* slot for job_table */
	FinishedJobLookup finished_lookup;
	OutcomeLookup outcome_lookup;
} JobLookup;

static void
job_lookup_begin(JobLookup *lookup)
{
	memset(lookup, 0, sizeof(*lookup));
	lookup->snapshot = store_get_snapshot();
	lookup->job_table = store_open(TABLE_JOB);
	lookup->delayed_table = store_open(TABLE_DELAYED);
	lookup->dependency_table = store_open(TABLE_DEPENDENCY);
	lookup->job_slot = store_create_slot(lookup->job_table);
}

static void
job_lookup_end(JobLookup *lookup)
{
	outcome_lookup_close(&lookup->outcome_lookup);
	store_finished_close(&lookup->finished_lookup);
	ExecDropSingleTupleTableSlot(lookup->job_slot);
	store_close(lookup->dependency_table);
	store_close(lookup->delayed_table);
	store_close(lookup->job_table);
	store_release_snapshot(lookup->snapshot);
}

/* Parse the after_dead argument, which defaults to 'wait'. */
static AfterDeadPolicy
parse_after_dead_arg(FunctionCallInfo fcinfo, int argno)
{
	char *value;

	if (PG_ARGISNULL(argno))
		return AFTER_DEAD_WAIT;
	value = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(value, "wait") == 0)
		return AFTER_DEAD_WAIT;
	if (strcmp(value, "cancel") == 0)
		return AFTER_DEAD_CANCEL;
	if (strcmp(value, "run") == 0)
		return AFTER_DEAD_RUN;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid value for after_dead: \"%s\"", value),
					errhint("Valid values are \"wait\", \"cancel\", and \"run\".")));
	pg_unreachable();
}

/*
 * Raise 42501 unless the current user has some privilege on the job's queue. Returns the queue, or
 * NULL if it has been dropped.
 */
static QueueInfo *
check_dependency_privilege(int64 id, int32 queue_id)
{
	if (!privileges_held_on_queue_id(queue_id, PRIVILEGES_GRANTABLE))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for job " INT64_FORMAT, id),
						errhint("To depend on a job, you need a privilege on its queue. The "
								"queue's owner can grant one with jobq.grant_queue().")));
	return queue_by_id(queue_id);
}

/* Return true if the job is live, counting jobs inserted by in-progress transactions. */
static bool
job_exists_dirty(int64 id)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	SnapshotData dirty;
	bool found;

	InitDirtySnapshot(dirty);
	found = store_job_fetch(job, &dirty, id, NULL, slot);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return found;
}

/* Return true if the job or its outcome is visible to a fresh snapshot. */
static bool
job_visible_to_new_snapshot(int64 id)
{
	OutcomeLookup search = {.read_only = true};
	Snapshot snapshot = store_get_snapshot();
	bool known = outcome_find(&search, snapshot, id);

	outcome_lookup_close(&search);
	store_release_snapshot(snapshot);
	return known;
}

/*
 * Handle a dependency that is not visible to the caller's snapshot.
 *
 * If the job has been committed since, set spec->snapshot_stale so that the caller retries.
 * Otherwise raise 22023 if the ID was never allocated, or 42704 if the job is uncommitted or its
 * outcome is unknown. An unknown outcome is acceptable under AFTER_DEAD_RUN, however.
 */
static void
handle_missing_dependency(DependencySpec *spec, int64 id, AfterDeadPolicy policy)
{
	/* Check in lifecycle order, so that we can't miss a job that changes state concurrently. */
	bool allocated = id_was_allocated(installation_db_slot(), id);
	bool live = id_is_inflight(installation_db_slot(), id) || job_exists_dirty(id);

	if (job_visible_to_new_snapshot(id))
	{
		spec->snapshot_stale = true;
		return;
	}
	if (!allocated)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job " INT64_FORMAT " was never enqueued", id),
						errhint("Pass an ID returned by jobq.enqueue() in a transaction that was "
								"not rolled back.")));
	if (live)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("job " INT64_FORMAT " does not exist yet", id),
						errdetail("The transaction that enqueued the job has not committed yet."),
						errhint("Wait for that transaction to commit, or enqueue both jobs in the "
								"same transaction.")));
	if (policy != AFTER_DEAD_RUN)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("could not determine whether job " INT64_FORMAT " completed", id),
						errdetail("The job is past its retention period, was deleted, or was "
								  "enqueued by a transaction that rolled back."),
						errhint("Enqueue the dependent job sooner, increase keep_completed, or use "
								"after_dead => 'run' to run it regardless of the outcome.")));
}

/*
 * Make sure that we will notice when a dependency finishes, and that its outcome is retained. Dead
 * jobs are watched too, since they may yet complete. queue is NULL if it has been dropped.
 */
static void
watch_dependency(DependencySpec *spec, int64 id, QueueInfo *queue, const OutcomeLookup *found)
{
	if (!found->is_own_job)
		outcome_record_reference(id, found->queue_id);
	if (queue && (found->outcome == OUTCOME_NONE || found->outcome == OUTCOME_DEAD))
		dependency_watch_queue(queue, !found->is_own_job);
	else if (found->outcome == OUTCOME_NONE && !job_exists_dirty(id))
		spec->snapshot_stale = true;
}

/*
 * Look up a dependency, setting *outcome (OUTCOME_NONE if it is live) and *in_own_xact (true if
 * this transaction enqueued it). Returns false if the job is no longer retained.
 *
 * As a side effect, transactions that finish jobs in the dependency's queue will start checking for
 * dependents at commit (see dependency.c).
 *
 * Errors: 42501 for insufficient privileges. See also handle_missing_dependency().
 */
static bool
lookup_dependency_outcome(JobLookup *lookup, DependencySpec *spec, int64 id, JobOutcome *outcome,
						  bool *in_own_xact)
{
	OutcomeLookup *found = &lookup->outcome_lookup;
	const DependencyAction *finished;

	*in_own_xact = false;
	if (outcome_find(found, lookup->snapshot, id))
	{
		/* Note that the queue may have been dropped since we took the snapshot. */
		watch_dependency(spec, id, check_dependency_privilege(id, found->queue_id), found);
		*in_own_xact = found->is_own_job;
		*outcome = found->outcome;
		return true;
	}
	finished = dependency_find_finish_action(id);
	if (finished == NULL)
	{
		handle_missing_dependency(spec, id, spec->after_dead);
		return false;
	}
	(void) check_dependency_privilege(id, finished->queue_id);
	outcome_save(&found->outcome_table, finished);
	*outcome = finished->outcome;
	return true;
}

/* Allocate empty dependency arrays with space for n jobs. */
static void
init_dependency_arrays(DependencySpec *spec, int n)
{
	spec->referenced_ids = palloc(n * sizeof(int64));
	spec->is_unknown = palloc(n * sizeof(bool));
	spec->dep_ids = palloc(n * sizeof(int64));
	spec->dep_outcomes = palloc(n * sizeof(JobOutcome));
	spec->dep_in_own_xact = palloc(n * sizeof(bool));
	spec->nreferenced = spec->ndeps = 0;
	spec->snapshot_stale = false;
}

/* Add a referenced job, which will get a row in jobq_internal.member. */
static void
add_referenced_job(DependencySpec *spec, int64 id, bool known)
{
	spec->referenced_ids[spec->nreferenced] = id;
	spec->is_unknown[spec->nreferenced++] = !known;
}

/* Look up the n jobs in "after", recording which are known and which have not completed. */
static void
collect_unmet_dependencies(JobLookup *lookup, const int64 *ids, int n, DependencySpec *spec)
{
	init_dependency_arrays(spec, n);
	for (int i = 0; i < n; i++)
	{
		JobOutcome outcome;
		bool known = lookup_dependency_outcome(lookup, spec, ids[i], &outcome,
											   &spec->dep_in_own_xact[spec->ndeps]);

		CHECK_FOR_INTERRUPTS();
		add_referenced_job(spec, ids[i], known);
		if (!known || outcome == OUTCOME_COMPLETED)
			continue;
		spec->dep_outcomes[spec->ndeps] =
			spec->after_dead == AFTER_DEAD_WAIT ? OUTCOME_NONE : outcome;
		spec->dep_ids[spec->ndeps++] = ids[i];
	}
}

/*
 * Return true if the job is waiting for other jobs. We check its ticket rather than
 * jobq_internal.dependency, because a transaction that ends the wait doesn't delete the dependency
 * rows until it commits.
 */
static bool
has_pending_ticket(StoreTable *delayed, Snapshot snapshot, int64 id)
{
	Ticket ticket;

	return store_ticket_find(TABLE_DELAYED, delayed, snapshot, id, 0, 0, &ticket) &&
		   TIMESTAMP_IS_NOEND(ticket.visible_at);
}

/* Return true if the job is a pending batch callback whose TTL has not expired. */
static bool
batch_callback_is_pending(JobLookup *lookup, int64 id, int32 queue_id)
{
	TimestampTz now = 0;
	Ticket ticket;

	return store_job_fetch(lookup->job_table, lookup->snapshot, id, NULL, lookup->job_slot) &&
		   !slot_attisnull(lookup->job_slot, Anum_job_after_dead) &&
		   !job_ttl_expired(lookup->job_slot, &now) &&
		   store_ticket_find(TABLE_DELAYED, lookup->delayed_table, lookup->snapshot, id, queue_id,
							 0, &ticket) &&
		   TIMESTAMP_IS_NOEND(ticket.visible_at) && !ticket.suspended;
}

/*
 * Return the queue ID of a batch's callback job. Raises 42704 if there is no such batch, or if the
 * current user may not enqueue to that queue. A live job that never had dependencies cannot be a
 * batch.
 */
static int32
get_batch_queue_id(JobLookup *lookup, int64 id)
{
	int32 queue_id = 0;

	if (store_job_fetch(lookup->job_table, lookup->snapshot, id, NULL, lookup->job_slot))
	{
		if (slot_bool(lookup->job_slot, Anum_job_dependent) ||
			!slot_attisnull(lookup->job_slot, Anum_job_after_dead))
			queue_id = DatumGetInt32(slot_value(lookup->job_slot, Anum_job_queue_id));
	}
	else if (store_finished_find(&lookup->finished_lookup, lookup->snapshot, id) != OUTCOME_NONE)
		queue_id = lookup->finished_lookup.queue_id;
	if (queue_id == 0 || !privileges_held_on_queue_id(queue_id, PRIVILEGE_ENQUEUE))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("batch " INT64_FORMAT " does not exist", id),
						errhint("Pass the ID returned by jobq.open_batch().")));
	return queue_id;
}

/* Parse the batch argument. Raises 55000 if the batch's callback is no longer pending. */
static void
parse_batch_arg(FunctionCallInfo fcinfo, int argno, JobLookup *lookup, DependencySpec *spec)
{
	if (PG_ARGISNULL(argno))
		return;
	spec->batch_id = PG_GETARG_INT64(argno);
	spec->batch_queue_id = get_batch_queue_id(lookup, spec->batch_id);
	if (!batch_callback_is_pending(lookup, spec->batch_id, spec->batch_queue_id))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("batch " INT64_FORMAT " is no longer accepting jobs", spec->batch_id),
				 errhint("Add jobs before calling jobq.close_batch(), or from a job in the "
						 "batch that is still running.")));
	spec->batch_in_own_xact = slot_inserted_by_my_xact(lookup->job_slot);
}

/*
 * Return true if any of the n jobs is "target", or depends on it directly or indirectly.
 *
 * We cannot detect a cycle formed by two concurrent transactions. The jobs in such a cycle stay
 * pending, and problems() reports them.
 */
static bool
dependency_path_exists(Snapshot snapshot, int64 *ids, int n, int64 target)
{
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	StoreTable *delayed = store_open(TABLE_DELAYED);
	HASHCTL ctl = {
		.keysize = sizeof(int64), .entrysize = sizeof(int64), .hcxt = CurrentMemoryContext};
	HTAB *seen = hash_create("jobq dependencies", 256, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	List *todo = NIL;

	for (int i = 0; i < n; i++)
		todo = lappend(todo, &ids[i]);
	while (todo != NIL && *(int64 *) llast(todo) != target)
	{
		int64 id = *(int64 *) llast(todo);
		StoreScan scan;

		CHECK_FOR_INTERRUPTS();
		todo = list_delete_last(todo);
		if (!has_pending_ticket(delayed, snapshot, id))
			continue;
		store_dependencies_scan(&scan, dependency, snapshot, id);
		while (store_scan_next(&scan))
		{
			DependencyRow row;
			bool found;
			int64 *entry;

			store_dependency_read(scan.slot, &row);
			if (!row.keeps_pending)
				continue;
			entry = hash_search(seen, &row.on_job, HASH_ENTER, &found);
			if (!found)
				todo = lappend(todo, entry);
		}
		store_scan_end(&scan);
	}
	hash_destroy(seen);
	store_close(delayed);
	store_close(dependency);
	return todo != NIL;
}

/*
 * Parse the after, after_dead and batch arguments, starting at position argno. If opens_batch is
 * true, each new job is the callback for a new batch.
 *
 * Errors: 22023 for an invalid after_dead value, an ID that was never allocated, or a member that
 * would wait for its own batch; 42501 if the current user has no privileges on a dependency's
 * queue; 42704 if a dependency is no longer retained or the batch does not exist; 55000 if the
 * batch is no longer accepting members.
 */
void
enqueue_after_parse_args(FunctionCallInfo fcinfo, int argno, bool opens_batch, DependencySpec *spec)
{
	JobLookup lookup;
	int64 *ids;
	int n;

	memset(spec, 0, sizeof(*spec));
	spec->opens_batch = spec->is_pending = spec->specified = spec->is_dependent = opens_batch;
	spec->after_dead = parse_after_dead_arg(fcinfo, argno + 1);
	if (PG_ARGISNULL(argno) && PG_ARGISNULL(argno + 2))
		return;
	if (!PG_ARGISNULL(argno) && array_contains_nulls(PG_GETARG_ARRAYTYPE_P(argno)))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("argument \"after\" must not contain nulls"),
						errhint("To ignore null job IDs, use array_remove(ids, NULL).")));
	ids = arg_sorted_unique_ids(fcinfo, argno, "after", &n);
	for (;;)
	{
		uint32 watch_generation = dependency_watch_generation();

		job_lookup_begin(&lookup);
		DEBUG_POINT("after-snapshot");
		collect_unmet_dependencies(&lookup, ids, n, spec);
		if (dependency_watch_generation() == watch_generation && !spec->snapshot_stale)
			break;
		job_lookup_end(&lookup);
	}
	parse_batch_arg(fcinfo, argno + 2, &lookup, spec);
	if (spec->batch_id != 0 && spec->ndeps > 0 &&
		dependency_path_exists(lookup.snapshot, spec->dep_ids, spec->ndeps, spec->batch_id))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a member of batch " INT64_FORMAT " cannot wait for the batch itself",
						spec->batch_id)));
	job_lookup_end(&lookup);
	spec->is_pending = opens_batch || spec->ndeps > 0;
	spec->is_dependent = opens_batch || n > 0;
	spec->specified = true;
}

/*
 * Look up the jobs passed to await(). This is like enqueue_after_parse_args(), except that dead
 * jobs count as finished, and spec->referenced_ids omits jobs for which the waiter already has a
 * row in jobq_internal.member.
 *
 * Errors: 22023 if an ID was never allocated or an awaited job depends on the waiter; 42501 for
 * insufficient privileges; 42704 for a job that has not been committed yet.
 */
void
enqueue_after_lookup_awaited(Snapshot snapshot, int64 waiter_id, int64 *ids, int n,
							 DependencySpec *spec)
{
	OutcomeLookup found = {0};

	memset(spec, 0, sizeof(*spec));
	init_dependency_arrays(spec, n);
	for (int i = 0; i < n; i++)
	{
		bool known = outcome_find(&found, snapshot, ids[i]);
		MemberFlags member;

		CHECK_FOR_INTERRUPTS();

		/*
		 * Check privileges only the first time that the waiter references this job, since the job's
		 * queue may have been dropped by the next time.
		 */
		if (!store_member_find(snapshot, waiter_id, ids[i], &member))
		{
			if (known)
				(void) check_dependency_privilege(ids[i], found.queue_id);
			add_referenced_job(spec, ids[i], known);
		}
		else if (member.unknown)
			continue; /* privileges were never checked, so reveal nothing */
		if (!known)
		{
			const DependencyAction *finished = dependency_find_finish_action(ids[i]);

			if (finished && finished->outcome != OUTCOME_DELETED && !finished->outcome_saved)
			{
				outcome_save(&found.outcome_table, finished);
				spec->snapshot_stale = true;
			}
			else
				handle_missing_dependency(spec, ids[i], AFTER_DEAD_RUN);
			continue;
		}
		watch_dependency(spec, ids[i], queue_by_id(found.queue_id), &found);
		if (found.outcome != OUTCOME_NONE)
			continue;
		spec->dep_outcomes[spec->ndeps] = OUTCOME_NONE;
		spec->dep_in_own_xact[spec->ndeps] = found.is_own_job;
		spec->dep_ids[spec->ndeps++] = ids[i];
	}
	outcome_lookup_close(&found);
	if (spec->snapshot_stale)
	{
		CommandCounterIncrement();
		return;
	}
	if (spec->ndeps > 0)
		spec->wait_seq = id_allocate(installation_db_slot());
	spec->specified = true;
	if (spec->ndeps > 0 && dependency_path_exists(snapshot, spec->dep_ids, spec->ndeps, waiter_id))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("job " INT64_FORMAT " cannot wait for itself", waiter_id),
				 errdetail("The awaited jobs include this job or a job that depends on it.")));
}

/* Buffers rows for a multi-row insert into one table. */
typedef struct InsertBuffer
{
	StoreTable *table;
	int nrows;
} InsertBuffer;

static void
insert_buffer_flush(InsertBuffer *buffer)
{
	if (buffer->nrows > 0)
		store_insert(buffer->table, buffer->table->insert_slots, buffer->nrows);
	buffer->nrows = 0;
}

/* Return a slot for the next row, flushing the buffer if it is full. */
static TupleTableSlot *
insert_buffer_next_slot(InsertBuffer *buffer)
{
	if (buffer->nrows == STORE_BATCH_SIZE)
		insert_buffer_flush(buffer);
	return store_insert_slot(buffer->table, buffer->nrows++);
}

/* Insert the dependency rows that keep the new jobs and their batch pending. */
static void
write_dependencies(const DependencySpec *spec, int32 queue_id, const int64 *ids, int n)
{
	InsertBuffer buffer = {.table = store_open(TABLE_DEPENDENCY)};

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		for (int k = 0; k < spec->ndeps; k++)
		{
			TupleTableSlot *row = insert_buffer_next_slot(&buffer);

			store_dependency_fill(row, queue_id, ids[i], spec->dep_ids[k], spec->dep_outcomes[k],
								  false);
			if (spec->wait_seq != 0)
				slot_set(row, Anum_dependency_since, Int64GetDatum(spec->wait_seq));
		}
		if (spec->opens_batch)
			store_dependency_fill(insert_buffer_next_slot(&buffer), queue_id, ids[i], ids[i],
								  OUTCOME_NONE, true);
		if (spec->batch_id != 0)
			store_dependency_fill(insert_buffer_next_slot(&buffer), spec->batch_queue_id,
								  spec->batch_id, ids[i], OUTCOME_NONE, true);
	}
	insert_buffer_flush(&buffer);
	store_close(buffer.table);
}

/* Insert the member rows that retain outcomes on behalf of the new jobs and their batch. */
static void
write_members(const DependencySpec *spec, int32 queue_id, const int64 *ids, int n)
{
	InsertBuffer buffer = {.table = store_open(TABLE_MEMBER)};
	TimestampTz check_at = outcome_schedule_cleanup(TASK_DELETE_UNUSED_MEMBERS);

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		for (int k = 0; k < spec->nreferenced; k++)
		{
			TupleTableSlot *row = insert_buffer_next_slot(&buffer);

			store_member_fill(row, queue_id, ids[i], spec->referenced_ids[k], true, check_at);
			if (spec->is_unknown[k])
				slot_set(row, Anum_member_unknown, BoolGetDatum(true));
		}
		if (spec->batch_id != 0)
		{
			TupleTableSlot *row = insert_buffer_next_slot(&buffer);

			store_member_fill(row, spec->batch_queue_id, spec->batch_id, ids[i], false, check_at);
			if (spec->batch_is_parent)
				slot_set(row, Anum_member_child, BoolGetDatum(true));
		}
	}
	insert_buffer_flush(&buffer);
	store_close(buffer.table);
}

/*
 * Record the dependencies and batch membership of n jobs that the caller has inserted into "queue".
 * Raises 22023 if there would be too many dependencies.
 */
void
enqueue_after_insert_rows(const DependencySpec *spec, QueueInfo *queue, const int64 *ids, int n)
{
	int64 min_job_id = PG_INT64_MAX;

	/* Each job gets both member and dependency rows. The limit applies to the larger count. */
	int rows_per_job = Max(spec->nreferenced, spec->ndeps);
	int nunfinished = 0;

	if (n == 0 || !spec->specified)
		return;
	if ((int64) n * rows_per_job > JOBQ_MAX_ARRAY_LENGTH)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("too many dependencies: %d jobs would each depend on %d jobs", n,
							   rows_per_job),
						errhint("Enqueue one intermediate job with these dependencies, and make "
								"the other jobs depend on it.")));
	if (spec->nreferenced > 0 || spec->batch_id != 0)
		write_members(spec, queue->id, ids, n);
	if (spec->batch_is_parent)
		return;
	write_dependencies(spec, queue->id, ids, n);
	for (int i = 0; i < n; i++)
		min_job_id = Min(min_job_id, ids[i]);
	for (int k = 0; k < spec->ndeps; k++)
	{
		nunfinished += spec->dep_outcomes[k] == OUTCOME_NONE;
		if (spec->dep_outcomes[k] == OUTCOME_NONE && !spec->dep_in_own_xact[k])
			dependency_record_action(DEP_ACTION_ADD_DEPENDENT, min_job_id, spec->dep_ids[k]);
	}
	for (int i = 0; i < n && spec->ndeps > 0 && nunfinished == 0; i++)
		dependency_record_action(DEP_ACTION_CHECK_READY, ids[i], 0);
	if (spec->batch_id != 0)
		dependency_watch_queue(queue, false);

	/*
	 * Arrange to check at commit that the batch is still pending. That is unnecessary if this
	 * transaction wrote the batch callback's row, since no one else can then finish the batch.
	 */
	if (spec->batch_id != 0 && !spec->batch_in_own_xact)
		dependency_record_action(DEP_ACTION_ADD_MEMBER, spec->batch_id, ids[0]);
}

/*
 * Serialize attempts to close a batch, so that close_batch() returns true in only one transaction.
 * The lock is held until the end of the transaction.
 */
static void
lock_batch_for_close(int64 batch)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (batch >> 32), (uint32) batch,
						 BATCH_CLOSE_LOCK_CLASS);
	(void) LockAcquire(&tag, ExclusiveLock, false, false);
}

/*
 * Return true if this transaction has already closed the batch. Otherwise, set *nclosed to the
 * number of other batches it has closed.
 */
static bool
batch_closed_in_xact(int64 batch, int *nclosed)
{
	*nclosed = 0;
	for (int i = 0; i < dependency_actions.nitems; i++)
	{
		if (DEPENDENCY_ACTION(i)->kind != DEP_ACTION_CLOSE_BATCH)
			continue;
		if (DEPENDENCY_ACTION(i)->job_id == batch)
			return true;
		(*nclosed)++;
	}
	return false;
}

/*
 * close_batch(batch): close a batch, after which only its own members can add jobs to it. Returns
 * false if the batch was already closed or its callback is no longer pending.
 *
 * Errors: 22004 for a null ID; 42704 if the batch does not exist or the user may not enqueue to its
 * queue; 25006 in a read-only transaction.
 */
Datum
jobq_close_batch(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("close_batch", CALL_WRITES);
	int64 batch = arg_int64(fcinfo, 0, "batch");
	bool is_open;
	int nclosed;
	JobLookup lookup;

	xact_call_begin(db);
	job_lookup_begin(&lookup);
	(void) get_batch_queue_id(&lookup, batch);
	is_open = !batch_closed_in_xact(batch, &nclosed) &&
			  has_pending_ticket(lookup.delayed_table, lookup.snapshot, batch) &&
			  store_batch_is_open(lookup.dependency_table, lookup.snapshot, batch, NULL);
	job_lookup_end(&lookup);
	if (is_open && nclosed < MAX_BATCH_CLOSE_LOCKS)
	{
		lock_batch_for_close(batch);
		job_lookup_begin(&lookup);
		is_open = store_batch_is_open(lookup.dependency_table, lookup.snapshot, batch, NULL);
		job_lookup_end(&lookup);
	}
	if (is_open)
		dependency_record_action(DEP_ACTION_CLOSE_BATCH, batch, 0);
	xact_call_end(false);
	PG_RETURN_BOOL(is_open);
}
