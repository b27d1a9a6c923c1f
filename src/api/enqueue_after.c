/*-------------------------------------------------------------------------
 *
 * enqueue_after.c
 *		The arguments after, after_dead and batch of enqueue(), and jobq.close_batch().
 *
 * A dependency that another transaction has enqueued can end before this transaction commits. So
 * this file notes each such dependency, and the commit checks it again (dependency_resolve.c).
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
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_close_batch);

/* The class of the advisory locks of batches that are being closed. See also job_lock.c. */
#define CLOSE_LOCK 0x4a53
/* A transaction that closes more batches does not lock the others, to spare the lock table. */
#define MAX_CLOSE_LOCKS 1000

/*
 * What a search for jobs needs. One snapshot is used for all tables, because a job can move from
 * one to another.
 */
typedef struct Look
{
	Snapshot snapshot;
	StoreTable *job;
	StoreTable *delayed;
	StoreTable *dependency;
	TupleTableSlot *slot; /* for rows of job */
	EndedSearch ended;
	OutcomeSearch found;
} Look;

static void
look_begin(Look *look)
{
	memset(look, 0, sizeof(*look));
	look->snapshot = store_snapshot();
	look->job = store_open(TABLE_JOB);
	look->delayed = store_open(TABLE_DELAYED);
	look->dependency = store_open(TABLE_DEPENDENCY);
	look->slot = store_read_slot(look->job);
}

static void
look_end(Look *look)
{
	outcome_close(&look->found);
	store_ended_close(&look->ended);
	ExecDropSingleTupleTableSlot(look->slot);
	store_close(look->dependency);
	store_close(look->delayed);
	store_close(look->job);
	store_snapshot_done(look->snapshot);
}

/* Returns the policy that after_dead names. */
static AfterDead
policy_arg(FunctionCallInfo fcinfo, int argno)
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
 * Raises 42501 if the current user has no privilege at all on the queue of a job. Returns the
 * queue, or NULL if it was dropped.
 */
static QueueInfo *
check_privilege(int64 id, int32 queue_id)
{
	if (!privileges_has_id(queue_id, PRIVILEGES_GRANTED))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for job " INT64_FORMAT, id),
						errhint("To depend on a job, you need a privilege on its queue. The "
								"queue's owner can grant one with jobq.grant_queue().")));
	return queue_by_id(queue_id);
}

/* Returns true if a job is live now, or will be when an open transaction commits. */
static bool
may_be_live(int64 id)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_read_slot(job);
	SnapshotData dirty;
	bool found;

	InitDirtySnapshot(dirty);
	found = store_job_fetch(job, &dirty, id, NULL, slot);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return found;
}

/* Returns true if a new snapshot shows a job, or how it has ended. */
static bool
is_known_now(int64 id)
{
	OutcomeSearch search = {.only_reads = true};
	Snapshot snapshot = store_snapshot();
	bool known = outcome_find(&search, snapshot, id);

	outcome_close(&search);
	store_snapshot_done(snapshot);
	return known;
}

/*
 * Handles a dependency of which the caller's snapshot shows nothing. Sets a->look_again if its
 * enqueue has committed since. Otherwise raises 22023 if there was never such a job, and else
 * 42704. But with the policy to run, it does not matter how the job has ended.
 */
static void
handle_missing(After *a, int64 id, AfterDead policy)
{
	/* The checks follow a job through its life, so that it cannot slip between two of them. */
	bool allocated = id_was_allocated(installation_db(), id);
	bool live = id_is_new_job(installation_db(), id) || may_be_live(id);

	if (is_known_now(id))
	{
		a->look_again = true;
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
 * Makes sure that the end of a job that was found is not missed or forgotten. A dead job can still
 * end, too. queue is NULL if it is gone.
 */
static void
watch_job(After *a, int64 id, QueueInfo *queue, const OutcomeSearch *found)
{
	if (!found->mine)
		outcome_note_named(id, found->queue_id);
	if (queue && (found->outcome == OUTCOME_NONE || found->outcome == OUTCOME_DEAD))
		dependency_watch(queue, !found->mine);
	else if (found->outcome == OUTCOME_NONE && !may_be_live(id))
		a->look_again = true;
}

/*
 * Sets *end to how a dependency has ended, or to OUTCOME_NONE if it is live, and *own as in After.
 * Returns false if the job is no longer kept. From now on, commits that end jobs of its queue look
 * for dependents (dependency.c).
 *
 * Errors: 42501; those of handle_missing().
 */
static bool
find_end(Look *look, After *a, int64 id, Outcome *end, bool *own)
{
	OutcomeSearch *found = &look->found;
	const DependencyNote *ended;

	*own = false;
	if (outcome_find(found, look->snapshot, id))
	{
		/* Another transaction may have dropped the queue since the snapshot. */
		watch_job(a, id, check_privilege(id, found->queue_id), found);
		*own = found->mine;
		*end = found->outcome;
		return true;
	}
	ended = dependency_ended_here(id);
	if (ended == NULL)
	{
		handle_missing(a, id, a->policy);
		return false;
	}
	(void) check_privilege(id, ended->queue_id);
	outcome_keep(&found->kept, ended);
	*end = ended->outcome;
	return true;
}

/* Empties the lists of dependencies, and gives them room for n jobs. */
static void
begin_lists(After *a, int n)
{
	a->named = palloc(n * sizeof(int64));
	a->unknown = palloc(n * sizeof(bool));
	a->on_jobs = palloc(n * sizeof(int64));
	a->ends = palloc(n * sizeof(Outcome));
	a->own = palloc(n * sizeof(bool));
	a->nnamed = a->n = 0;
	a->look_again = false;
}

/* Adds a job to those that get a row in jobq_internal.member. */
static void
add_named(After *a, int64 id, bool known)
{
	a->named[a->nnamed] = id;
	a->unknown[a->nnamed++] = !known;
}

/* Finds out which of the n jobs in after are known, and which of them have not completed. */
static void
find_unfinished(Look *look, const int64 *ids, int n, After *a)
{
	begin_lists(a, n);
	for (int i = 0; i < n; i++)
	{
		Outcome end;
		bool known = find_end(look, a, ids[i], &end, &a->own[a->n]);

		CHECK_FOR_INTERRUPTS();
		add_named(a, ids[i], known);
		if (!known || end == OUTCOME_COMPLETED)
			continue;
		a->ends[a->n] = a->policy == AFTER_DEAD_WAIT ? OUTCOME_NONE : end;
		a->on_jobs[a->n++] = ids[i];
	}
}

/*
 * Returns true if a job waits for other jobs. Its rows in jobq_internal.dependency do not prove
 * that, because they stay until the commit of the call that has ended its wait.
 */
static bool
has_pending_ticket(StoreTable *delayed, Snapshot snapshot, int64 id)
{
	Ticket ticket;

	return store_ticket_find(TABLE_DELAYED, delayed, snapshot, id, 0, 0, &ticket) &&
		   TIMESTAMP_IS_NOEND(ticket.visible_at);
}

/* Returns true if a job is a pending callback, and its time to live is not over. */
static bool
is_pending(Look *look, int64 id, int32 queue_id)
{
	TimestampTz now = 0;
	Ticket ticket;

	return store_job_fetch(look->job, look->snapshot, id, NULL, look->slot) &&
		   !slot_attisnull(look->slot, Anum_job_after_dead) &&
		   !transition_job_expired(look->slot, &now) &&
		   store_ticket_find(TABLE_DELAYED, look->delayed, look->snapshot, id, queue_id, 0,
							 &ticket) &&
		   TIMESTAMP_IS_NOEND(ticket.visible_at) && !ticket.suspended;
}

/*
 * Returns the id of the queue to which the callback of a batch belongs. Raises 42704 if there is no
 * such batch, or if the current user may not enqueue to this queue. A live job that never waited
 * for others cannot be a batch.
 */
static int32
batch_queue(Look *look, int64 id)
{
	int32 queue_id = 0;

	if (store_job_fetch(look->job, look->snapshot, id, NULL, look->slot))
	{
		if (slot_flag(look->slot, Anum_job_dependent) ||
			!slot_attisnull(look->slot, Anum_job_after_dead))
			queue_id = DatumGetInt32(slot_value(look->slot, Anum_job_queue_id));
	}
	else if (store_ended_find(&look->ended, look->snapshot, id) != OUTCOME_NONE)
		queue_id = look->ended.queue_id;
	if (queue_id == 0 || !privileges_has_id(queue_id, PRIVILEGE_ENQUEUE))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("batch " INT64_FORMAT " does not exist", id),
						errhint("Pass the ID returned by jobq.open_batch().")));
	return queue_id;
}

/* Reads the argument batch. Raises 55000 if the callback of the batch is not pending any more. */
static void
read_batch(FunctionCallInfo fcinfo, int argno, Look *look, After *a)
{
	if (PG_ARGISNULL(argno))
		return;
	a->batch = PG_GETARG_INT64(argno);
	a->batch_queue_id = batch_queue(look, a->batch);
	if (!is_pending(look, a->batch, a->batch_queue_id))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("batch " INT64_FORMAT " is no longer accepting jobs", a->batch),
						errhint("Add jobs before calling jobq.close_batch(), or from a job in the "
								"batch that is still running.")));
	a->own_batch = slot_is_mine(look->slot);
}

/*
 * Returns true if one of n jobs is target, or waits for it, directly or through other jobs. Does
 * not see a cycle that two transactions create together at the same time. Its jobs stay pending,
 * and problems() shows the cycle.
 */
static bool
leads_to(Snapshot snapshot, int64 *ids, int n, int64 target)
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
		store_dependencies_of(&scan, dependency, snapshot, id);
		while (store_scan_next(&scan))
		{
			Dependency row;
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
 * Reads the arguments after, after_dead and batch, which begin at argno. With opens, each new job
 * is the callback of a new batch.
 *
 * Errors: 22023 for an unknown word, for an id that was never allocated, or if a member would wait
 * for its own batch; 42501 if the current user has no privilege on the queue of a dependency; 42704
 * if a dependency is not known any more, or if there is no such batch; 55000 if the batch accepts
 * no members any more.
 */
void
enqueue_after_read(FunctionCallInfo fcinfo, int argno, bool opens, After *a)
{
	Look look;
	int64 *ids;
	int n;

	memset(a, 0, sizeof(*a));
	a->opens = a->waits = a->given = a->dependent = opens;
	a->policy = policy_arg(fcinfo, argno + 1);
	if (PG_ARGISNULL(argno) && PG_ARGISNULL(argno + 2))
		return;
	if (!PG_ARGISNULL(argno) && array_contains_nulls(PG_GETARG_ARRAYTYPE_P(argno)))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("argument \"after\" must not contain nulls"),
						errhint("To ignore null job IDs, use array_remove(ids, NULL).")));
	ids = arg_id_set(fcinfo, argno, "after", &n);
	for (;;)
	{
		uint32 watches = dependency_watches();

		look_begin(&look);
		DEBUG_POINT("after-snapshot");
		find_unfinished(&look, ids, n, a);
		if (dependency_watches() == watches && !a->look_again)
			break;
		look_end(&look);
	}
	read_batch(fcinfo, argno + 2, &look, a);
	if (a->batch != 0 && a->n > 0 && leads_to(look.snapshot, a->on_jobs, a->n, a->batch))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a member of batch " INT64_FORMAT " cannot wait for the batch itself",
						a->batch)));
	look_end(&look);
	a->waits = opens || a->n > 0;
	a->dependent = opens || n > 0;
	a->given = true;
}

/*
 * Looks up jobs for await(), as enqueue_after_read() does for after, but a dead job has ended.
 * a->named gets only the jobs for which waiter has no row in jobq_internal.member yet.
 *
 * Errors: 22023 for an id that was never allocated, or if a job waits for the job waiter; 42501;
 * 42704 for a job whose enqueue has not committed.
 */
void
enqueue_after_find_live(Snapshot snapshot, int64 waiter, int64 *ids, int n, After *a)
{
	OutcomeSearch found = {0};

	memset(a, 0, sizeof(*a));
	begin_lists(a, n);
	for (int i = 0; i < n; i++)
	{
		bool known = outcome_find(&found, snapshot, ids[i]);
		MemberRow member;

		CHECK_FOR_INTERRUPTS();
		/* If the waiter knows a job already, the queue of that job may have been dropped since. */
		if (!store_member_find(snapshot, waiter, ids[i], &member))
		{
			if (known)
				(void) check_privilege(ids[i], found.queue_id);
			add_named(a, ids[i], known);
		}
		else if (member.unknown)
			continue; /* No privilege was checked, so the waiter must not learn more. */
		if (!known)
		{
			const DependencyNote *ended = dependency_ended_here(ids[i]);

			if (ended && ended->outcome != OUTCOME_DELETED && !ended->outcome_kept)
			{
				outcome_keep(&found.kept, ended);
				a->look_again = true;
			}
			else
				handle_missing(a, ids[i], AFTER_DEAD_RUN);
			continue;
		}
		watch_job(a, ids[i], queue_by_id(found.queue_id), &found);
		if (found.outcome != OUTCOME_NONE)
			continue;
		a->ends[a->n] = OUTCOME_NONE;
		a->own[a->n] = found.mine;
		a->on_jobs[a->n++] = ids[i];
	}
	outcome_close(&found);
	if (a->look_again)
	{
		CommandCounterIncrement();
		return;
	}
	if (a->n > 0)
		a->since = id_allocate(installation_db());
	a->given = true;
	if (a->n > 0 && leads_to(snapshot, a->on_jobs, a->n, waiter))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("job " INT64_FORMAT " cannot wait for itself", waiter),
				 errdetail("The awaited jobs include this job or a job that depends on it.")));
}

/* Rows of one table that are inserted together. */
typedef struct Rows
{
	StoreTable *table;
	int n;
} Rows;

static void
flush_rows(Rows *rows)
{
	if (rows->n > 0)
		store_insert(rows->table, rows->table->slots, rows->n);
	rows->n = 0;
}

/* Returns the slot for the next row. */
static TupleTableSlot *
next_row(Rows *rows)
{
	if (rows->n == STORE_BATCH)
		flush_rows(rows);
	return store_slot(rows->table, rows->n++);
}

/* Writes the rows that keep the new jobs, and their batch, pending. */
static void
write_dependencies(const After *a, int32 queue_id, const int64 *ids, int n)
{
	Rows rows = {.table = store_open(TABLE_DEPENDENCY)};

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		for (int k = 0; k < a->n; k++)
		{
			TupleTableSlot *row = next_row(&rows);

			store_dependency_fill(row, queue_id, ids[i], a->on_jobs[k], a->ends[k], false);
			if (a->since != 0)
				slot_set(row, Anum_dependency_since, Int64GetDatum(a->since));
		}
		if (a->opens)
			store_dependency_fill(next_row(&rows), queue_id, ids[i], ids[i], OUTCOME_NONE, true);
		if (a->batch != 0)
			store_dependency_fill(next_row(&rows), a->batch_queue_id, a->batch, ids[i],
								  OUTCOME_NONE, true);
	}
	flush_rows(&rows);
	store_close(rows.table);
}

/* Writes the rows that keep the outcomes for the new jobs, and for their batch. */
static void
write_members(const After *a, int32 queue_id, const int64 *ids, int n)
{
	Rows rows = {.table = store_open(TABLE_MEMBER)};
	TimestampTz check_at = outcome_check_at(TASK_DELETE_UNUSED_MEMBERS);

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		for (int k = 0; k < a->nnamed; k++)
		{
			TupleTableSlot *row = next_row(&rows);

			store_member_fill(row, queue_id, ids[i], a->named[k], true, check_at);
			if (a->unknown[k])
				slot_set(row, Anum_member_unknown, BoolGetDatum(true));
		}
		if (a->batch != 0)
		{
			TupleTableSlot *row = next_row(&rows);

			store_member_fill(row, a->batch_queue_id, a->batch, ids[i], false, check_at);
			if (a->children)
				slot_set(row, Anum_member_child, BoolGetDatum(true));
		}
	}
	flush_rows(&rows);
	store_close(rows.table);
}

/*
 * Writes what the new jobs wait for, and that their batch waits for them. The caller has inserted
 * the rows of the jobs. queue is theirs. Raises 22023 if there would be too many dependencies.
 */
void
enqueue_after_attach(const After *a, QueueInfo *queue, const int64 *ids, int n)
{
	int64 first = PG_INT64_MAX;
	int each = Max(a->nnamed, a->n); /* the rows of a job in the larger of the two tables */
	int open = 0;

	if (n == 0 || !a->given)
		return;
	if ((int64) n * each > JOBQ_MAX_MANY)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("too many dependencies: %d jobs would each depend on %d jobs", n, each),
				 errhint("Enqueue one intermediate job with these dependencies, and make "
						 "the other jobs depend on it.")));
	if (a->nnamed > 0 || a->batch != 0)
		write_members(a, queue->id, ids, n);
	if (a->children)
		return;
	write_dependencies(a, queue->id, ids, n);
	for (int i = 0; i < n; i++)
		first = Min(first, ids[i]);
	for (int k = 0; k < a->n; k++)
	{
		open += a->ends[k] == OUTCOME_NONE;
		if (a->ends[k] == OUTCOME_NONE && !a->own[k])
			dependency_note(DEPENDENCY_NAMED, first, a->on_jobs[k]);
	}
	for (int i = 0; i < n && a->n > 0 && open == 0; i++)
		dependency_note(DEPENDENCY_CHECK, ids[i], 0);
	if (a->batch != 0)
		dependency_watch(queue, false);
	/* No other transaction can end a batch whose row this one has written. */
	if (a->batch != 0 && !a->own_batch)
		dependency_note(DEPENDENCY_MEMBER, a->batch, ids[0]);
}

/*
 * Waits for another transaction that is closing the batch, and keeps others from doing so until
 * this one has ended. So a batch is closed by one transaction, and only this one returns true.
 */
static void
lock_for_close(int64 batch)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (batch >> 32), (uint32) batch, CLOSE_LOCK);
	(void) LockAcquire(&tag, ExclusiveLock, false, false);
}

/* Returns true if this transaction has closed the batch. Sets *closed to the number it closed. */
static bool
is_closed_here(int64 batch, int *closed)
{
	*closed = 0;
	for (int i = 0; i < dependency_notes.n; i++)
	{
		if (DEPENDENCY_NOTE(i)->kind != DEPENDENCY_CLOSE)
			continue;
		if (DEPENDENCY_NOTE(i)->job == batch)
			return true;
		(*closed)++;
	}
	return false;
}

/*
 * close_batch(batch): closes a batch. After that, only its members can add jobs to it. Returns
 * false if the batch was closed before, or if its callback does not wait any more.
 *
 * Errors: 22004; 42704 if there is no such batch, or if the user may not enqueue to its queue;
 * 25006.
 */
Datum
jobq_close_batch(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("close_batch", CALL_WRITES);
	int64 batch = arg_int64(fcinfo, 0, "batch");
	bool open;
	int closed;
	Look look;

	xact_call_begin(db);
	look_begin(&look);
	(void) batch_queue(&look, batch);
	open = !is_closed_here(batch, &closed) &&
		   has_pending_ticket(look.delayed, look.snapshot, batch) &&
		   store_batch_is_open(look.dependency, look.snapshot, batch, NULL);
	look_end(&look);
	if (open && closed < MAX_CLOSE_LOCKS)
	{
		lock_for_close(batch);
		look_begin(&look);
		open = store_batch_is_open(look.dependency, look.snapshot, batch, NULL);
		look_end(&look);
	}
	if (open)
		dependency_note(DEPENDENCY_CLOSE, batch, 0);
	xact_call_end(false);
	PG_RETURN_BOOL(open);
}
