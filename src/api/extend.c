/*-------------------------------------------------------------------------
 *
 * extend.c
 *		Functions that a worker calls while it keeps its lease, such as extend, progress, log and
 *		step.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include "api/extend.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/errcodes.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/result.h"
#include "cache/queue_cache.h"
#include "jobs/claims/lease.h"
#include "jobs/claims/session_liveness.h"
#include "jobs/groups/group_lease.h"
#include "jobs/leaving.h"
#include "jobs/workflows/step.h"
#include "shmem/executor_slots.h"
#include "shmem/lease_extension.h"
#include "store/store_log.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/*
 * How often one call waits for leases that are locked and have expired, and for how long, in
 * microseconds.
 */
#define LATE_PAUSES 50
#define LATE_PAUSE 2000

PG_FUNCTION_INFO_V1(jobq_extend);
PG_FUNCTION_INFO_V1(jobq_extend_many);
PG_FUNCTION_INFO_V1(jobq_progress);
PG_FUNCTION_INFO_V1(jobq_set_cost);
PG_FUNCTION_INFO_V1(jobq_log);
PG_FUNCTION_INFO_V1(jobq_step);
PG_FUNCTION_INFO_V1(jobq_assert_lease);

/*
 * Sets the status of all pairs of a lease. A pair is lost if the lease does not contain the job, or
 * if the job has ended. Returns the number of pairs that are not lost.
 */
static int
check_items(TokenItems *t, StoreTable *job)
{
	Snapshot snapshot = store_snapshot();
	TupleTableSlot *slot = store_read_slot(job);
	int live = 0;

	for (int i = 0; i < t->n; i++)
	{
		LeaseItem *item = t->items[i];

		item->position = lease_position(&t->lease, item->job_id);
		item->status = ITEM_LOST;
		if (item->position < 0 || !store_lease_job(job, snapshot, &t->lease, item->position, slot))
			continue;
		item->status = leaving_is_cancelled(&t->lease, item->position, slot) ? ITEM_CANCEL
					   : t->lease.drain_told                                 ? ITEM_DRAIN
																			 : ITEM_OK;
		live++;
	}
	ExecDropSingleTupleTableSlot(slot);
	store_snapshot_done(snapshot);
	return live;
}

/*
 * If drain_worker() has marked the lease, reports this to the worker: sets the status of its pairs
 * to ITEM_DRAIN, and notes this in t->lease. From then on, complete() returns the rest of the
 * lease. It must not do so before, because the worker would continue with the next job. Returns
 * true if the caller must write the lease, which it has locked.
 */
static bool
tell_drain(TokenItems *t)
{
	if (!t->lease.draining || t->lease.drain_told)
		return false;
	for (int i = 0; i < t->n; i++)
	{
		if (t->items[i]->status != ITEM_OK)
			continue;
		t->items[i]->status = ITEM_DRAIN;
		t->lease.drain_told = true;
	}
	return t->lease.drain_told;
}

/*
 * Returns the new end of a lease, which is never later than its deadline. lease is the time from
 * now in microseconds. 0 means the usual length, or 30 seconds if the queue was dropped.
 */
static TimestampTz
new_end(const Lease *row, int64 lease)
{
	QueueInfo *queue = queue_by_id(row->queue_id);

	if (lease == 0 && queue == NULL)
		lease = 30 * USECS_PER_SEC;
	else if (lease == 0)
		lease = lease_length(queue, 0, row->group_id, row->length);
	return min_int64(timestamp_add(clock_now(), lease), row->deadline);
}

/* Finds a lease. Returns false if there is none, or if the user has no privilege on its queue. */
static bool
find_lease(LeaseList *list, TokenItems *t)
{
	CHECK_FOR_INTERRUPTS();
	t->lease.token = t->items[0]->token;
	return store_lease_reread(list->lease, &t->lease) &&
		   lease_item_allowed(t->items[0], t->lease.queue_id);
}

/* Notes in shared memory that a lease lasts until `until`. */
static LeaseExtensionResult
note_extension(const Lease *row, TimestampTz until)
{
	return lease_extension_note(row->token, row->queue_id,
								max_int64(row->lease_until, liveness_grace(row)), until,
								row->extended_late);
}

/* Returns true if another transaction is changing the job of one of the pairs. */
static bool
has_locked_job(TokenItems *t, StoreTable *job)
{
	Snapshot snapshot = store_snapshot();
	bool locked = false;

	store_make_read_slot(job);
	for (int i = 0; i < t->n && !locked; i++)
	{
		int position = lease_position(&t->lease, t->items[i]->job_id);

		locked = position >= 0 &&
				 store_lease_job(job, snapshot, &t->lease, position, job->read_slot) &&
				 TransactionIdIsValid(store_blocker(job, &job->read_slot->tts_tid, LEASE_NO_KEY));
	}
	store_snapshot_done(snapshot);
	return locked;
}

/*
 * Locks a lease for an update, without waiting. Returns as store_lease_lock() does.
 *
 * A transaction that has locked a job of a group needs the lease to end it, and this one may wait
 * for the job next. So the lease counts as locked then, if a note in shared memory can do the work.
 */
static TM_Result
lock_lease(StoreTable *leases, TokenItems *t, StoreTable *job, int64 lease)
{
	Lease *row = &t->lease;
	TM_Result result = TM_WouldBlock;
	bool in_use;

	if (row->group_id == 0)
		return store_lease_lock(leases, row, LEASE_NO_KEY, false);
	store_guard(leases, row->token);
	in_use = TransactionIdIsValid(store_blocker(leases, &row->tid, LEASE_EXCLUSIVE)) ||
			 has_locked_job(t, job);
	/* Under the guard, nobody begins to end the lease. So even an expired one can get a note. */
	if (!in_use || !store_can_lock(leases, &row->tid, LEASE_NO_KEY) ||
		(check_items(t, job) > 0 &&
		 lease_extension_note(row->token, row->queue_id, DT_NOEND, new_end(row, lease),
							  row->extended_late) != LEASE_EXTENSION_NOTED))
		result = store_lease_lock(leases, row, LEASE_NO_KEY, false);
	store_unguard(leases, row->token);
	return result;
}

/*
 * Extends a lease until `until`, although another transaction has locked its row. Returns false if
 * the lease has expired, so that the other transaction may be ending it. expiring says that another
 * transaction has the expiry lock.
 */
static bool
extend_locked(StoreTable *leases, const Lease *row, TimestampTz until, bool expiring)
{
	LeaseExtensionResult result = note_extension(row, until);

	if (result == LEASE_EXTENSION_TOO_LATE && !expiring)
	{
		Lease newest = *row;

		/* The other one may have extended it. If it rolls back now, the guard keeps the lease. */
		store_guard(leases, row->token);
		store_lease_add_uncommitted(leases, &newest);
		result = note_extension(&newest, until);
		store_unguard(leases, row->token);
	}
	if (result != LEASE_EXTENSION_FULL || until <= row->lease_until)
		return result != LEASE_EXTENSION_TOO_LATE;
	ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					errmsg("could not extend the lease on job " INT64_FORMAT " because too many "
						   "leases are locked",
						   row->job_ids[0]),
					errdetail("Open transactions are holding locks on leases in this queue."),
					errhint("Try again, and keep transactions that complete or lock jobs short.")));
}

/*
 * Returns true if the row of a lease must note that its worker still extends it, although the lease
 * does not end later by that. This is so once in a fifth of its length, for problems().
 */
static bool
must_record_heartbeat(const Lease *row, TimestampTz now)
{
	int64 length = row->length > 0 ? row->length : row->lease_until - row->started;

	return row->group_id == 0 && row->session == 0 &&
		   now - (row->lease_until - length) > length / 5;
}

/*
 * Notes in a lease that is extended up to its deadline, in the second half of its time, that the
 * worker was still alive then. So its end will be a timeout and not a crash. Returns true if this
 * is new, so that the caller must write the lease.
 */
static bool
note_late_heartbeat(Lease *row, TimestampTz until, TimestampTz now)
{
	if (row->extended_late || now - row->started < row->deadline - now ||
		(Max(until, row->lease_until) < row->deadline &&
		 lease_extension_until(row->token, NULL) < row->deadline))
		return false;
	row->extended_late = true;
	return true;
}

/* Writes an extended lease. If the disk is full, starts a grace period and rethrows the error. */
static void
write_extension(StoreTable *leases, Lease *row)
{
	PG_TRY();
	{
		(void) store_lease_update(leases, row);
	}
	PG_CATCH();
	{
		if (geterrcode() == ERRCODE_DISK_FULL)
			liveness_disk_full(xact_db());
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/*
 * Tries once to extend a lease that was found. Returns TM_Ok if its items have their status,
 * TM_Updated if the row has changed, TM_Deleted if the lease is lost, and TM_WouldBlock if it is
 * locked and has expired. expiring is as for extend_locked().
 */
static TM_Result
try_extend(StoreTable *leases, TokenItems *t, StoreTable *job, int64 lease, bool expiring)
{
	TM_Result result = expiring ? TM_WouldBlock : lock_lease(leases, t, job, lease);
	bool locked = result == TM_Ok;
	TimestampTz until;
	TimestampTz now;
	bool changed;

	if (!locked && result != TM_WouldBlock)
		return result;
	if (check_items(t, job) == 0)
		return TM_Ok;
	until = new_end(&t->lease, lease);
	now = clock_now();
	if (until <= now)
		return TM_Deleted;
	changed = locked && tell_drain(t);
	changed |= note_late_heartbeat(&t->lease, until, now);
	if (until <= t->lease.lease_until && !changed &&
		!(locked && must_record_heartbeat(&t->lease, now)))
		return TM_Ok;
	until = Max(until, t->lease.lease_until);
	if (!locked && !extend_locked(leases, &t->lease, until, expiring))
		return TM_WouldBlock;
	t->lease.lease_until = until;
	if (t->lease.group_id == 0 && t->lease.session == 0)
		t->lease.length = until - now;
	if (locked)
		write_extension(leases, &t->lease);
	tell_scheduler(TASK_END_EXPIRED_LEASES, until);
	return TM_Ok;
}

/*
 * Extends one lease, and sets the status of its items. They are lost if the lease has ended, or has
 * reached its deadline. The new end is never earlier than the old one. Afterwards,
 * t->lease.lease_until is the end of the lease.
 *
 * Does not wait for a transaction that has locked the lease, unless the lease has expired. Then the
 * scheduler may be ending it, which takes a moment. *pauses is how often the call can still wait
 * for such leases; after that, they are lost.
 *
 * While another transaction has locked the lease, the worker does not learn that it is drained.
 */
static void
extend_lease(LeaseList *list, TokenItems *t, StoreTable *job, int64 lease, int *pauses)
{
	while (find_lease(list, t))
	{
		bool shared = lease_is_shared(&t->lease);
		bool expiring = shared && !store_expiry_try_lock(list->lease, t->lease.token, ShareLock);
		TM_Result result = try_extend(list->lease, t, job, lease, expiring);

		if (shared && !expiring)
			store_expiry_unlock(list->lease, t->lease.token, ShareLock);
		if (result == TM_Ok)
			return;
		if (result == TM_Updated)
			continue;
		if (result != TM_WouldBlock || *pauses == 0)
			break;
		(*pauses)--;
		pg_usleep(LATE_PAUSE);
	}
	for (int i = 0; i < t->n; i++)
		t->items[i]->status = ITEM_LOST;
}

/*
 * Extends the leases that the items name, and sets the status of each item. Returns true if a crash
 * may undo this. It must not if the call has asked a worker to give up a group.
 */
static bool
extend_list(LeaseItem *items, int n, int64 lease)
{
	LeaseList list;
	StoreTable *job = store_open(TABLE_JOB);
	int pauses = LATE_PAUSES;
	bool may_be_lost = true;

	lease_open(&list, items, n);
	for (int i = 0; i < list.ntokens; i++)
		extend_lease(&list, &list.tokens[i], job, lease, &pauses);
	for (int i = 0; i < n; i++)
		may_be_lost &= items[i].status != ITEM_DRAIN;
	lease_close(&list);
	store_close(job);
	return may_be_lost;
}

/*
 * extend(job_id, token, lease): extends the lease of a job. lease is the time from now until its
 * new end; null means the usual length. All jobs with the same token are in one lease.
 *
 * Returns 'ok'; 'cancel' if cancel() was called for the job, so the worker should stop; or 'drain'
 * if the worker must give up the group. Errors: 22004; 22023; JQ001; 25006.
 */
Datum
jobq_extend(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("extend", CALL_USES_TOKEN);
	int64 lease = arg_interval(fcinfo, 2, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	bool may_be_lost;

	xact_call_begin(db);
	may_be_lost = extend_list(&item, 1, lease);
	if (item.status == ITEM_LOST)
		lease_lost(item.job_id);
	xact_call_end(may_be_lost);
	return CStringGetTextDatum(item_status_name(item.status));
}

/*
 * extend_many(job_ids, tokens, lease): does the same as extend() for each pair of a job id and a
 * token. The status of a pair is the result of extend(), or 'lost' where extend() raises JQ001.
 */
Datum
jobq_extend_many(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("extend_many", CALL_USES_TOKEN);
	int64 lease = arg_interval(fcinfo, 2, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	int n;
	LeaseItem *items = lease_items_args(fcinfo, &n);
	bool may_be_lost;

	result_begin(fcinfo);
	xact_call_begin(db);
	may_be_lost = extend_list(items, n, lease);
	lease_items_result(fcinfo, items, n);
	xact_call_end(may_be_lost);
	return (Datum) 0;
}

/*
 * Extends the lease of one job for an executor, regardless of the current user. Returns the end of
 * the lease, or DT_NOBEGIN if it is lost. lease is in microseconds. Call this between
 * xact_call_begin() and xact_call_end().
 */
TimestampTz
extend_one(int64 job_id, int64 token, int64 lease)
{
	LeaseItem item = {.job_id = job_id, .token = token, .trusted = true};

	(void) extend_list(&item, 1, lease);
	return item.status == ITEM_LOST ? DT_NOBEGIN : item.token_items->lease.lease_until;
}

/*
 * Returns what extend() would now return for a job: ITEM_OK, ITEM_CANCEL, ITEM_DRAIN or ITEM_LOST.
 * Locks nothing, because executors call it before most runs. Does not check the privileges of the
 * user.
 */
ItemStatus
extend_look(int64 job_id, int64 token)
{
	StoreTable *lease = store_open_read(TABLE_LEASE);
	StoreTable *job = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_snapshot();
	LeaseItem item = {.job_id = job_id, .token = token, .status = ITEM_LOST};
	LeaseItem *items = &item;
	TokenItems t = {.items = &items, .n = 1};

	if (store_lease_find(lease, snapshot, token, &t.lease))
		(void) check_items(&t, job);
	store_snapshot_done(snapshot);
	store_close(job);
	store_close(lease);
	return item.status;
}

/*
 * Finds the lease of a job. Raises JQ001 if the lease is lost, or if the job has ended. The caller
 * must lock the job, which checks this again, and call lease_close().
 */
void
extend_assert(LeaseList *list, LeaseItem *item)
{
	StoreTable *job = store_open(TABLE_JOB);

	lease_acquire(list, item, 1, LEASE_USE_FIND);
	if (item->status != ITEM_LISTED || check_items(item->token_items, job) == 0)
		lease_lost(item->job_id);
	store_close(job);
}

/* Keeps a job in its lease until the transaction ends. Raises JQ001 if it is not there. */
void
extend_keep(int64 job_id, int64 token)
{
	LeaseItem item = {.job_id = job_id, .token = token};
	LeaseList list;

	extend_assert(&list, &item);
	if (!step_lock_job(&item.token_items->lease, item.position, LEASE_KEY_SHARE))
		lease_lost(job_id);
	lease_close(&list);
}

/* Does what extend_assert() does, and returns the queue of the job. */
static QueueInfo *
assert_queue(LeaseList *list, LeaseItem *item)
{
	QueueInfo *queue;

	extend_assert(list, item);
	queue = queue_by_id(item->token_items->lease.queue_id);
	if (queue == NULL)
		lease_lost(item->job_id);
	return queue;
}

/*
 * progress(job_id, token, value): stores a value that job() and the view jobs show for a running
 * job. It stays in the history of the job. Locks the job and not its lease, so extend()
 * still works meanwhile. Waits if another transaction has stored progress of the same job. If a
 * handler calls it, other sessions see the value before the handler's transaction commits.
 *
 * Errors: 22004; JQ001; JQ004 value too large; 25006.
 */
Datum
jobq_progress(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("progress", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	LeaseList list;
	QueueInfo *queue;

	arg_not_null(fcinfo, 2, "value");
	xact_call_begin(db);
	queue = assert_queue(&list, &item);
	queue_check_json(queue, PG_GETARG_JSONB_P(2), "progress");
	if (!step_write_progress(queue, &item.token_items->lease, item.position, PG_GETARG_JSONB_P(2)))
		lease_lost(item.job_id);
	executor_slot_set_progress(item.job_id, item.token, (struct varlena *) PG_GETARG_JSONB_P(2));
	lease_close(&list);
	xact_call_end(true);
	PG_RETURN_VOID();
}

/*
 * set_cost(job_id, token, cost): stores what the attempt has really cost. The commit corrects the
 * rates of the queue. Locks like step().
 *
 * Errors: 22004; 22023; JQ001; 25006.
 */
Datum
jobq_set_cost(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("set_cost", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	int32 cost = arg_int32_range(fcinfo, 2, "cost", 0, 0, PG_INT32_MAX);
	LeaseList list;
	QueueInfo *queue;

	arg_not_null(fcinfo, 2, "cost");
	xact_call_begin(db);
	queue = assert_queue(&list, &item);
	if (!step_write_cost(queue, &item.token_items->lease, item.position, cost))
		lease_lost(item.job_id);
	lease_close(&list);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * log(job_id, token, lines, seq): adds the elements of a JSON array to the log of a running job.
 * Does nothing if seq is not above the last one of this token. Locks like step(). The commit
 * waits for the disk, because after a crash other lines would get numbers that a reader has seen.
 *
 * Errors: 22004; 22023; JQ001; JQ004 lines too large; 25006.
 */
Datum
jobq_log(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("log", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	int64 seq = arg_int32_range(fcinfo, 3, "seq", LOG_NO_SEQ, 0, PG_INT32_MAX);
	LeaseList list;
	QueueInfo *queue;
	Jsonb *lines;

	arg_not_null(fcinfo, 2, "lines");
	lines = PG_GETARG_JSONB_P(2);
	if (!JB_ROOT_IS_ARRAY(lines) || JB_ROOT_IS_SCALAR(lines))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("lines must be a JSON array"),
				 errhint("Pass one element per line.")));
	xact_call_begin(db);
	queue = assert_queue(&list, &item);
	queue_check_json(queue, lines, "lines");
	if (JB_ROOT_COUNT(lines) > 0 &&
		!step_write_log(queue, &item.token_items->lease, item.position, lines, seq))
		lease_lost(item.job_id);
	lease_close(&list);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/* Raises an error if a step was not stored, unless the job has one of this name. */
void
extend_check_step(StepWrite result, int64 job_id, const QueueInfo *queue)
{
	if (result == STEP_NO_JOB)
		lease_lost(job_id);
	if (result == STEP_TOO_MANY)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
						errmsg("job " INT64_FORMAT " has reached the limit of %d steps", job_id,
							   JOBQ_MAX_STEPS),
						errhint("To track progress through a loop, overwrite a single step using "
								"on_conflict => 'replace'.")));
	if (result == STEP_TOO_LARGE)
		ereport(ERROR,
				(errcode(ERRCODE_JOBQ_PAYLOAD_TOO_LARGE),
				 errmsg("step results for job " INT64_FORMAT " exceed the size limit", job_id),
				 errdetail("A job's step results are limited to " INT64_FORMAT " bytes in "
						   "total (%d times the queue's max_payload_bytes, up to 128 MB).",
						   steps_max_bytes(queue), STEPS_MAX_PAYLOADS),
				 errhint("Store large results in your own table, and save only a reference "
						 "in the step.")));
}

/*
 * step(job_id, token, name, result, on_conflict): stores that a step of a running job is done, with
 * its result. Later attempts get the results of all steps with the job. Returns true if this call
 * has stored the result. If the job has a step of this name, 'keep' leaves it as it is, 'replace'
 * gives it the new result, and 'error' raises 42710.
 *
 * Locks the job until the commit, so what the transaction writes besides is done once,
 * together with the step. The commit waits for the disk.
 *
 * Errors: 22004; 22023; 42710; JQ001; JQ003; JQ004; 25006.
 */
Datum
jobq_step(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("step", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	text *name = arg_text(fcinfo, 2, "name", JOBQ_MAX_NAME);
	Jsonb *result = PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3);
	OnConflict on_conflict = arg_on_conflict(fcinfo, 4, CONFLICT_KEEP, false);
	StepWrite written;
	LeaseList list;
	QueueInfo *queue;

	if (name == NULL)
		arg_null_error("name");
	xact_call_begin(db);
	queue = assert_queue(&list, &item);
	if (result)
		queue_check_json(queue, result, "result");
	written = step_write(queue, &item.token_items->lease, item.position, name, result,
						 on_conflict == CONFLICT_REPLACE);
	extend_check_step(written, item.job_id, queue);
	if (written == STEP_EXISTS && on_conflict == CONFLICT_ERROR)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("job " INT64_FORMAT " already has a step named \"%s\"", item.job_id,
							   text_to_cstring(name)),
						errhint("Use a different step name, or pass on_conflict => 'keep' or "
								"'replace'.")));
	lease_close(&list);
	xact_call_end(false);
	PG_RETURN_BOOL(written != STEP_EXISTS);
}

/*
 * assert_lease(job_id, token): checks the lease, and locks the job until the transaction ends.
 * So no other worker can take the job before the caller has committed what it writes for the job.
 *
 * Errors: 22004; JQ001; 25006.
 */
Datum
jobq_assert_lease(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("assert_lease", CALL_USES_TOKEN);
	int64 job_id = arg_int64(fcinfo, 0, "job_id");

	xact_call_begin(db);
	extend_keep(job_id, token_arg(fcinfo, 1));
	xact_call_end(false);
	PG_RETURN_VOID();
}
