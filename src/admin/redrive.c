/*-------------------------------------------------------------------------
 *
 * redrive.c
 *		jobq.redrive(): turns dead letters back into live jobs.
 *
 * run_now() and unblock_group() use this code too.
 *
 * Whichever transaction deletes a dead letter's row gets to recreate the job, and locked rows are
 * skipped. Concurrent redrives of the same dead letters therefore split the work between them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "access/sysattr.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/numeric.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "admin/queues.h"
#include "admin/redrive.h"
#include "base/args.h"
#include "base/counters.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/job_command.h"
#include "jobs/transition.h"
#include "jobs/unique_key.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/round.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "store/error_kind.h"
#include "store/store.h"
#include "store/store_failure.h"
#include "store/store_job.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/* Working state for a redrive. */
typedef struct RedriveState
{
	QueueInfo *queue;
	StoreTable *dead_table;
	JobTables tables;
	MemoryContext row_context; /* reset after each dead letter */
	int64 nredriven;
	int64 limit;
	const text *error_kind; /* filter by error kind, or NULL for all */
	bool discard_steps;
	int nkey_conflicts; /* number of jobs skipped because of unique key conflicts */
	int64 ntoo_old;     /* number of jobs skipped because they died too long ago */

	/* True if the job just inserted must wait for an active job with the same unique key. */
	bool last_job_pending;
	TupleTableSlot *scratch_slot;      /* for store_lock() and store_fetch_by_id() */
	Snapshot snapshot;                 /* snapshot used to find the dead letters */
	const BlockedGroup *blocked_group; /* group being unblocked by unblock_group(), or NULL */
} RedriveState;

/* Return a JSON object's field, or NULL if it is missing. */
static JsonbValue *
get_json_field(JsonbContainer *object, const char *key)
{
	return getKeyJsonValueFromContainer(object, key, strlen(key), NULL);
}

/* Return a JSON object's field as text, or NULL if it is missing or not a string. */
static text *
get_json_text_field(JsonbContainer *object, const char *key)
{
	JsonbValue *value = get_json_field(object, key);

	return value && value->type == jbvString
			   ? cstring_to_text_with_len(value->val.string.val, value->val.string.len)
			   : NULL;
}

static TimestampTz
parse_time(const text *time)
{
	return DatumGetTimestampTz(
		DirectFunctionCall3(timestamptz_in, CStringGetDatum(text_to_cstring(time)),
							ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
}

/*
 * Copy one element of a dead letter's failures array back into jobq_internal.failure, ignoring
 * malformed elements. A redriven job starts again at attempt 1, so the old attempts are renumbered
 * to end at 0.
 */
static void
restore_failure(int32 queue_id, const DeadJobOrigin *origin, JsonbValue *failure)
{
	JsonbContainer *object;
	JsonbValue *attempt;
	LostLease lease = {0};
	text *finished_at;
	text *started;
	int32 number;

	if (failure->type != jbvBinary || !JsonContainerIsObject(failure->val.binary.data))
		return;
	object = failure->val.binary.data;
	attempt = get_json_field(object, "attempt");
	finished_at = get_json_text_field(object, "finished_at");
	if (attempt == NULL || attempt->type != jbvNumeric || finished_at == NULL)
		return;
	started = get_json_text_field(object, "started_at");
	lease.started = started ? parse_time(started) : 0;
	lease.worker = get_json_text_field(object, "worker");
	number =
		DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(attempt->val.numeric)));
	store_failure_insert(&(FailureRow) {
		.job_id = origin->job_id,
		.queue_id = queue_id,
		.attempt = number - origin->attempts,
		.at = parse_time(finished_at),
		.error = get_json_text_field(object, "error"),
		.lease = started ? &lease : NULL,
	});
}

/* Copy a dead letter's failed attempts back into jobq_internal.failure. */
static void
restore_failures(int32 queue_id, const DeadJobOrigin *origin, TupleTableSlot *dead)
{
	bool isnull;
	Datum datum = slot_datum(dead, Anum_dead_letter_failures, &isnull);
	Jsonb *failures;

	if (isnull)
		return;
	failures = DatumGetJsonbP(datum);
	if (!JB_ROOT_IS_ARRAY(failures))
		return;
	for (uint32 i = 0; i < JB_ROOT_COUNT(failures); i++)
		restore_failure(queue_id, origin, getIthJsonbValueFromContainer(&failures->root, i));
}

/*
 * Build a job row from a dead letter, and fill in *origin. The crash count, any extra attempts
 * granted for crashes, and the handler's attempt limit are not carried over. The returned slot is
 * valid until the next call.
 */
static TupleTableSlot *
build_job_from_dead_letter(RedriveState *state, TupleTableSlot *dead, DeadJobOrigin *origin)
{
	TupleTableSlot *job = store_insert_slot(state->tables.job, 0);
	bool isnull;
	Datum headers;

	slot_getallattrs(dead);
	slot_copy_attr(job, Anum_job_id, dead, Anum_dead_letter_id);
	slot_copy_attr(job, Anum_job_created, dead, Anum_dead_letter_created);
	slot_set(job, Anum_job_queue_id, Int32GetDatum(state->queue->id));
	slot_copy_attr(job, Anum_job_max_attempts, dead, Anum_dead_letter_max_attempts);
	slot_copy_attr(job, Anum_job_dependent, dead, Anum_dead_letter_dependent);
	slot_copy_attr(job, Anum_job_left_token, dead, Anum_dead_letter_left_token);
	slot_copy_attr(job, Anum_job_priority, dead, Anum_dead_letter_priority);
	slot_copy_attr(job, Anum_job_timeout, dead, Anum_dead_letter_timeout);
	slot_copy_attr(job, Anum_job_name, dead, Anum_dead_letter_name);
	slot_copy_attr(job, Anum_job_group_key, dead, Anum_dead_letter_group_key);
	slot_copy_attr(job, Anum_job_group_lease, dead, Anum_dead_letter_group_lease);
	slot_copy_attr(job, Anum_job_unique_key, dead, Anum_dead_letter_unique_key);
	if (!state->discard_steps)
		slot_copy_attr(job, Anum_job_awaited, dead, Anum_dead_letter_awaited);
	store_job_set_payload(job, slot_value(dead, Anum_dead_letter_payload), 0);
	slot_copy_attr(job, Anum_job_enqueued_by, dead, Anum_dead_letter_enqueued_by);
	slot_copy_attr(job, Anum_job_batch, dead, Anum_dead_letter_batch);
	slot_copy_attr(job, Anum_job_cost, dead, Anum_dead_letter_cost);
	slot_copy_attr(job, Anum_job_round, dead, Anum_dead_letter_round);
	slot_set(job, Anum_job_was_dead, BoolGetDatum(true));

	origin->queue_name = state->queue->name;
	origin->job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	origin->attempts = DatumGetInt32(slot_value(dead, Anum_dead_letter_attempt));
	origin->reason = TextDatumGetCString(slot_value(dead, Anum_dead_letter_reason));
	origin->error = NULL; /* already recorded in the job's failures */
	origin->died_at = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died));
	headers = slot_datum(dead, Anum_dead_letter_headers, &isnull);
	slot_set(job, Anum_job_headers, transition_add_origin_header(headers, isnull, origin));
	return job;
}

/*
 * If the dead job was blocking its group, unblock the group and restore the job to its original
 * position in the backlog. Otherwise return false, and the caller must give the job a new ticket.
 */
static bool
return_to_backlog(RedriveState *state, TupleTableSlot *job)
{
	bool isnull;
	Datum key = slot_datum(job, Anum_job_group_key, &isnull);
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	BlockedGroup blocked = {0};
	BacklogRow row = store_backlog_make_row(job, 0, 0);

	if (isnull)
		return false;
	if (state->blocked_group)
		blocked = *state->blocked_group;
	else if (!group_lease_unblock(state->queue, DatumGetTextPP(key), id, &blocked))
		return false;
	row.group_id = blocked.group_id;
	row.group_seq = blocked.dead_group_seq;
	backlog_restore_job(state->queue, DatumGetTextPP(key), &row);
	return true;
}

/*
 * Insert a job row, using a slot obtained from store_insert_slot(). Returns false if another job
 * holds its unique key, or if the key's ownership depends on an in-progress transaction.
 *
 * We process keys in no particular order, so waiting for that transaction could deadlock. Only
 * unblock_group() waits, since it redrives just one job.
 */
static bool
insert_job(RedriveState *state, TupleTableSlot *job)
{
	bool inserted = false;
	UniqueKeyContext unique;
	int64 owner_id;
	text *key;
	int64 id;

	state->last_job_pending = false;
	ExecStoreVirtualTuple(job);
	key = slot_text(job, Anum_job_unique_key);
	id = DatumGetInt64(slot_value(job, Anum_job_id));
	if (key == NULL)
	{
		store_insert(state->tables.job, &job, 1);
		return true;
	}
	unique_key_begin(&unique, state->queue, state->tables.job, state->blocked_group != NULL);
	unique.redriven_job_id = id;
	while (!inserted && unique_key_is_free(&unique, key, &owner_id) &&
		   unique_key_lock_conflicts(&unique))
	{
		CHECK_FOR_INTERRUPTS();
		inserted = unique_key_insert_owner(&unique, job);
	}
	state->last_job_pending =
		inserted && unique_key_must_wait(&unique, slot_text(job, Anum_job_group_key));
	unique_key_end(&unique);
	state->nkey_conflicts += !inserted;
	return inserted;
}

/*
 * Convert a dead letter to a live job, and return a slot containing the new job row. Returns NULL
 * if another transaction has the dead letter locked, or if its unique key is taken.
 */
static TupleTableSlot *
restore_dead_job(RedriveState *state, TupleTableSlot *dead)
{
	bool unkeyed = slot_attisnull(dead, Anum_dead_letter_unique_key);
	bool no_steps;
	TupleTableSlot *job;
	DeadJobOrigin origin;
	Datum steps;

	if (unkeyed && !store_try_delete(state->dead_table, &dead->tts_tid, state->snapshot))
		return NULL;

	/*
	 * If the job's unique key turns out to be taken, the job must stay dead. So only lock the dead
	 * letter for now, and delete it once the insert has succeeded.
	 */
	if (!unkeyed && store_lock(state->dead_table, &dead->tts_tid, state->snapshot,
							   state->scratch_slot, LockTupleExclusive, false) != TM_Ok)
		return NULL;
	job = build_job_from_dead_letter(state, dead, &origin);
	if (!insert_job(state, job) ||
		(!unkeyed && store_delete(state->dead_table, &dead->tts_tid, true) != TM_Ok))
		return NULL;
	xact_add_to_counter(state->queue, COUNT_DEAD, -1);
	outcome_record_revival(state->queue, dead);
	restore_failures(state->queue->id, &origin, dead);
	steps = slot_datum(dead, Anum_dead_letter_steps, &no_steps);
	if (!no_steps && !state->discard_steps)
		steps_restore(state->queue, origin.job_id, steps);
	if (!slot_attisnull(dead, Anum_dead_letter_log))
		steps_restore_log(state->queue, origin.job_id, slot_value(dead, Anum_dead_letter_log));
	signals_redrive(state->queue, origin.job_id, state->discard_steps);
	if (state->discard_steps)
		round_discard_children(origin.job_id);
	return job;
}

static bool
is_obsolete(RedriveState *state, TupleTableSlot *dead)
{
	return job_command_is_obsolete(state->queue,
								   DatumGetInt64(slot_value(dead, Anum_dead_letter_id)));
}

/*
 * Try to redrive one dead letter, incrementing state->nredriven on success. Raises 55000 for a
 * command that could only fail again, and would lose its error.
 */
static void
redrive_row(RedriveState *state, TupleTableSlot *dead)
{
	MemoryContext oldcontext = MemoryContextSwitchTo(state->row_context);
	TupleTableSlot *job;

	CHECK_FOR_INTERRUPTS();
	if (is_obsolete(state, dead))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot retry job " INT64_FORMAT " because its command has since been "
						"unscheduled or given to another role",
						DatumGetInt64(slot_value(dead, Anum_dead_letter_id))),
				 errhint("Start a new run with jobq.run_schedule().")));
	job = restore_dead_job(state, dead);
	if (job)
	{
		event_emit_job(state->queue, EVENT_WAITING, job, 0, EVENT_NO_DELAY, NULL);
		if (state->last_job_pending || !return_to_backlog(state, job))
			transition_requeue(&state->tables, state->queue, job, 0,
							   state->last_job_pending ? DT_NOEND : state->tables.now);
	}
	state->nredriven += job != NULL;
	MemoryContextSwitchTo(oldcontext);
	MemoryContextReset(state->row_context);
}

/*
 * Redrive the queue's dead letters, oldest first, skipping those that are outdated or died too long
 * ago. The scan is in job ID order or, when filtering by error kind, in order of failure time.
 */
static void
redrive_oldest(RedriveState *state)
{
	const text *error_kind = state->error_kind;
	ScanKeyData keys[2];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(state->queue->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(error_kind));
	store_scan_begin(&scan, state->dead_table,
					 error_kind ? INDEX_DEAD_LETTER_ERROR : INDEX_DEAD_LETTER_QUEUE_ID,
					 state->snapshot, keys, error_kind ? 2 : 1);
	while (state->nredriven < state->limit && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		/* Restarting a workflow outdates its dead children, which the scan's snapshot misses. */
		if (slot_bool(scan.slot, Anum_dead_letter_outdated) || is_obsolete(state, scan.slot) ||
			(state->discard_steps &&
			 !table_tuple_satisfies_snapshot(state->dead_table->rel, scan.slot, SnapshotSelf)))
			continue;
		if (DatumGetTimestampTz(slot_value(scan.slot, Anum_dead_letter_died)) <
			state->tables.now - JOBQ_BULK_RETRY_USECS)
			state->ntoo_old++;
		else
			redrive_row(state, scan.slot);
	}
	store_scan_end(&scan);
}

/*
 * Return true if the dead letter is outdated and was modified by another transaction after the
 * calling statement took its snapshot. The statement may have selected the job precisely because it
 * did not appear outdated.
 */
static bool
concurrently_outdated(RedriveState *state, TupleTableSlot *dead)
{
	bool isnull;
	Datum xmin;

	if (!slot_bool(dead, Anum_dead_letter_outdated))
		return false;
	xmin = slot_getsysattr(dead, MinTransactionIdAttributeNumber, &isnull);
	return !TransactionIdIsCurrentTransactionId(DatumGetTransactionId(xmin)) &&
		   !table_tuple_satisfies_snapshot(state->dead_table->rel, dead, GetActiveSnapshot());
}

static bool
has_error_kind(TupleTableSlot *dead, const text *error_kind)
{
	return DatumGetBool(DirectFunctionCall2Coll(
		texteq, C_COLLATION_OID, PointerGetDatum(store_error_kind(store_dead_letter_error(dead))),
		PointerGetDatum(error_kind)));
}

/* Redrive the given dead letter, if it matches the queue and the error kind filter. */
static void
redrive_by_id(RedriveState *state, int64 id)
{
	StoreScan scan;

	/* Take a new snapshot: redriving an earlier job with the same key may have updated this row. */
	store_release_snapshot(state->snapshot);
	state->snapshot = store_get_snapshot();
	store_scan_by_id(&scan, state->dead_table, INDEX_DEAD_LETTER_PKEY, state->snapshot, id);
	if (store_scan_next(&scan) &&
		DatumGetInt32(slot_value(scan.slot, Anum_dead_letter_queue_id)) == state->queue->id &&
		(!state->error_kind || has_error_kind(scan.slot, state->error_kind)) &&
		!concurrently_outdated(state, scan.slot))
		redrive_row(state, scan.slot);
	store_scan_end(&scan);
}

/* Initialize a RedriveState and take a snapshot. Clean up with redrive_end(). */
static void
redrive_begin(RedriveState *state, QueueInfo *queue, int64 limit, const BlockedGroup *blocked)
{
	memset(state, 0, sizeof(*state));
	state->queue = queue;
	state->limit = limit;
	state->blocked_group = blocked;
	state->dead_table = store_open(TABLE_DEAD_LETTER);
	state->scratch_slot = store_create_slot(state->dead_table);
	transition_begin(&state->tables);
	/* Set up the tables and slots now, so that they aren't allocated in the per-row context. */
	(void) store_insert_slot(state->tables.job, 0);
	(void) store_insert_slot(store_ensure_open(&state->tables.ready, TABLE_READY), 0);
	(void) store_insert_slot(store_ensure_open(&state->tables.delayed, TABLE_DELAYED), 0);
	store_ensure_read_slot(state->tables.job);
	store_ensure_read_slot(state->tables.ready);
	store_ensure_read_slot(state->tables.delayed);
	state->row_context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq redrive", ALLOCSET_DEFAULT_SIZES);
	state->snapshot = store_get_snapshot();
}

static void
redrive_end(RedriveState *state)
{
	store_release_snapshot(state->snapshot);
	transition_end(&state->tables);
	ExecDropSingleTupleTableSlot(state->scratch_slot);
	store_close(state->dead_table);
	MemoryContextDelete(state->row_context);
}

/*
 * Redrive the dead job that is blocking a group. "blocked" is the group's ticket, which the caller
 * has removed from jobq_internal.blocked_group. Returns false if the job could not be redriven, for
 * example because another transaction has it locked.
 */
bool
redrive_blocked_group(QueueInfo *queue, const BlockedGroup *blocked)
{
	RedriveState state;

	redrive_begin(&state, queue, 1, blocked);
	redrive_by_id(&state, blocked->dead_job);
	redrive_end(&state);
	return state.nredriven > 0;
}

/* Keep the queue from being dropped until we commit. Returns false if it is already gone. */
static bool
lock_queue_against_drop(const QueueInfo *queue)
{
	queue_drop_lock(queue->id, ShareLock);
	return queue_by_id(queue->id) != NULL;
}

/*
 * Redrive each job whose entry in statuses is NULL. The jobs may belong to different queues. The
 * caller must have checked that they are dead and that the user has the required privileges.
 *
 * Sets each status to "ok", "key_taken", or "locked" if the dead letter was concurrently locked or
 * modified.
 */
void
redrive_jobs(const int64 *ids, const char **statuses, int n)
{
	RedriveState state;

	redrive_begin(&state, NULL, n, NULL);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (statuses[i])
			continue;
		state.nredriven = state.nkey_conflicts = 0;
		if (store_fetch_by_id(state.dead_table, INDEX_DEAD_LETTER_PKEY, state.snapshot, ids[i],
							  state.scratch_slot))
		{
			state.queue = queue_by_id(
				DatumGetInt32(slot_value(state.scratch_slot, Anum_dead_letter_queue_id)));
			if (state.queue && lock_queue_against_drop(state.queue))
				redrive_by_id(&state, ids[i]);
		}
		statuses[i] = state.nredriven > 0        ? "ok"
					  : state.nkey_conflicts > 0 ? "key_taken"
												 : "locked";
	}
	redrive_end(&state);
}

/*
 * redrive(queue, job_ids, error_kind, max_jobs, keep_steps): requeue dead jobs, oldest first and up
 * to max_jobs if that is given, and return the number requeued.
 *
 * The jobs become ready, with their attempts reset, no TTL, and a header describing the original
 * failure. They keep their IDs, their failure history and, with keep_steps, their completed steps.
 * We skip jobs that another transaction has locked, or whose unique key another job holds or is
 * about to acquire.
 *
 * A subquery that finds nothing yields null, '{}' or '{NULL}', so none of those can safely mean
 * "all jobs". job_ids therefore defaults to the sentinel '[0:0]={0}', which no aggregate or driver
 * produces. Likewise, error_kind defaults to '@any', since real error kinds never contain a word
 * with an @.
 *
 * Errors: 42501 or 42704 for the queue; 22004 for a null queue name; 22023 if max_jobs is out of
 * range.
 */
PG_FUNCTION_INFO_V1(jobq_redrive);
Datum
jobq_redrive(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("redrive", CALL_WRITES);
	int n = 0;
	int64 *ids = arg_sorted_unique_ids(fcinfo, 1, "job_ids", &n);
	bool all_jobs = n == 1 && ids[0] == 0 && ARR_LBOUND(PG_GETARG_ARRAYTYPE_P(1))[0] == 0;
	QueueInfo *queue;
	int32 max_jobs;
	RedriveState state;

	arg_not_null(fcinfo, 0, "queue");
	max_jobs = arg_int32_range(fcinfo, 3, "max_jobs", PG_INT32_MAX, 1, JOBQ_MAX_ARRAY_LENGTH);
	queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	if (PG_ARGISNULL(2))
		PG_RETURN_INT64(0);

	xact_call_begin(db);
	if (!lock_queue_against_drop(queue))
		queue_not_found_error(PG_GETARG_TEXT_PP(0));
	redrive_begin(&state, queue, max_jobs, NULL);
	state.discard_steps = !PG_ARGISNULL(4) && !PG_GETARG_BOOL(4);
	if (strcmp(text_to_cstring(PG_GETARG_TEXT_PP(2)), "@any") != 0)
		state.error_kind = PG_GETARG_TEXT_PP(2);
	if (all_jobs)
		redrive_oldest(&state);
	else
		for (int i = 0; i < n && state.nredriven < state.limit; i++)
		{
			CHECK_FOR_INTERRUPTS();
			redrive_by_id(&state, ids[i]);
		}
	redrive_end(&state);
	if (state.ntoo_old > 0)
		ereport(NOTICE,
				(errmsg_plural("skipped %lld job that died over %d days ago",
							   "skipped %lld jobs that died over %d days ago", state.ntoo_old,
							   (long long) state.ntoo_old, JOBQ_BULK_RETRY_DAYS),
				 errhint("To retry older jobs, pass their IDs as job_ids.")));
	if (state.nkey_conflicts > 0)
		ereport(WARNING,
				(errmsg("some dead jobs were not redriven because their unique keys are in "
						"use (%d skipped)",
						state.nkey_conflicts),
				 errhint("Call jobq.redrive() again after the jobs holding those keys have "
						 "finished.")));
	xact_call_end(false);
	PG_RETURN_INT64(state.nredriven);
}
