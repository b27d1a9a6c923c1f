/*-------------------------------------------------------------------------
 *
 * job_info.c
 *		Look up a single job's details, for jobq.job() and explain_job().
 *
 * job() must return the same data as the job_full view. It exists because planning the view takes
 * longer than looking up one job.
 *
 * We search by index, first for a live job and its ticket or lease, then in the dead-letter table,
 * and finally in the history. All tables are read with the same snapshot, so the job appears in
 * exactly one state.
 *
 * This file also contains helper functions for the job and group views.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/attempts.h"
#include "jobs/claims/lease.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/outgoing_job.h"
#include "monitoring/job_info.h"
#include "shmem/executor_slots.h"
#include "shmem/lease_extension.h"
#include "store/store_entry_scan.h"
#include "store/store_failure.h"
#include "store/store_finished.h"
#include "store/store_lease_lock.h"
#include "store/store_outcome.h"
#include "store/store_sample.h"
#include "store/store_step.h"

PG_FUNCTION_INFO_V1(jobq_job);
PG_FUNCTION_INFO_V1(jobq_joining);
PG_FUNCTION_INFO_V1(jobq_lease_expiry);
PG_FUNCTION_INFO_V1(jobq_handler_progress);
PG_FUNCTION_INFO_V1(jobq_long_backlogs);

static void
set_value(JobInfo *info, int column, Datum value)
{
	info->values[column] = value;
	info->nulls[column] = false;
}

static void
set_time(JobInfo *info, int column, TimestampTz value)
{
	set_value(info, column, TimestampTzGetDatum(value));
}

static void
set_state(JobInfo *info, JobLocation location, const char *state)
{
	info->location = location;
	set_value(info, JOB_STATE, CStringGetTextDatum(state));
}

/* Copy a possibly null attribute from the job's tuple to a result column. */
static void
copy_column(JobInfo *info, int column, int attnum)
{
	info->values[column] = info->slot->tts_values[attnum - 1];
	info->nulls[column] = info->slot->tts_isnull[attnum - 1];
}

/* Return a text column as a palloc'd string, or NULL if the value is null. */
const char *
job_info_get_string(const JobInfo *info, int column)
{
	return info->nulls[column] ? NULL : TextDatumGetCString(info->values[column]);
}

/*
 * Set a live job's failures and last_error columns. Returns the number of the last failed attempt,
 * or 0 if there is none.
 */
static int32
read_failures(JobInfo *info, Snapshot snapshot)
{
	bool isnull;
	text *error;
	int32 attempt;
	Datum failures = store_failures_read(snapshot, info->id, &isnull, &error, &attempt);

	if (isnull)
		return 0;
	set_value(info, JOB_FAILURES, failures);
	if (error)
		set_value(info, JOB_LAST_ERROR, PointerGetDatum(error));
	return Max(attempt, 0);
}

/* Set a finished job's last_error from the last element of its failures array. */
static void
set_last_error(JobInfo *info)
{
	Jsonb *failures;
	JsonbValue *last;
	JsonbValue error;
	int n;

	if (info->nulls[JOB_FAILURES])
		return;
	failures = DatumGetJsonbP(info->values[JOB_FAILURES]);
	n = JB_ROOT_IS_ARRAY(failures) ? (int) JB_ROOT_COUNT(failures) : 0;
	last = n > 0 ? getIthJsonbValueFromContainer(&failures->root, n - 1) : NULL;
	if (last && last->type == jbvBinary && JsonContainerIsObject(last->val.binary.data) &&
		getKeyJsonValueFromContainer(last->val.binary.data, "error", 5, &error) &&
		error.type == jbvString)
		set_value(
			info, JOB_LAST_ERROR,
			PointerGetDatum(cstring_to_text_with_len(error.val.string.val, error.val.string.len)));
}

/*
 * Set the columns that the job, dead_letter and history tables have in common. The int arguments
 * are attribute numbers in the table that info->slot came from.
 */
static void
set_common_columns(JobInfo *info, int queue_id, int created, int max_attempts, int priority,
				   int name, int group_key, int unique_key, int payload, int headers, int crashes,
				   int cost, int round)
{
	info->queue_id = DatumGetInt32(info->slot->tts_values[queue_id - 1]);
	info->queue = queue_by_id(info->queue_id);
	set_value(info, JOB_JOB_ID, Int64GetDatum(info->id));
	if (info->queue)
		set_value(info, JOB_QUEUE, CStringGetTextDatum(info->queue->name));
	set_value(info, JOB_PRIORITY,
			  Int32GetDatum(DatumGetInt16(info->slot->tts_values[priority - 1])));
	copy_column(info, JOB_CREATED, created);
	copy_column(info, JOB_MAX_ATTEMPTS, max_attempts);
	copy_column(info, JOB_NAME, name);
	copy_column(info, JOB_GROUP_KEY, group_key);
	copy_column(info, JOB_UNIQUE_KEY, unique_key);
	copy_column(info, JOB_PAYLOAD, payload);
	copy_column(info, JOB_HEADERS, headers);
	set_value(info, JOB_CRASHES, Int32GetDatum(slot_int32_or_zero(info->slot, crashes)));
	set_value(info, JOB_COST, Int32GetDatum(slot_job_cost(info->slot, cost)));
	set_value(info, JOB_ROUND, Int32GetDatum(slot_job_round(info->slot, round)));
}

/* Look for the job's ticket in TABLE_READY or TABLE_DELAYED. Returns false if not found. */
static bool
find_ticket(JobInfo *info, Snapshot snapshot, JobqTable table_id)
{
	StoreTable *table = store_open_read(table_id);
	int16 priority = DatumGetInt16(slot_value(info->slot, Anum_job_priority));
	bool found = store_ticket_find(table_id, table, snapshot, info->id, info->queue_id, priority,
								   &info->ticket);

	if (found)
	{
		info->locker_xid = store_get_blocking_xid(table, &info->ticket.tid, LEASE_EXCLUSIVE);
		set_value(info, JOB_ATTEMPT, Int32GetDatum(info->ticket.attempt));
	}
	store_close(table);
	return found;
}

/* Look for the job in its group's backlog. Returns false if not found. */
static bool
find_in_backlog(JobInfo *info, Snapshot snapshot)
{
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	bool found = store_backlog_find_job(backlog, snapshot, info->id, &info->backlog_row);

	if (found)
	{
		info->locker_xid = store_get_blocking_xid(backlog, &info->backlog_row.tid, LEASE_EXCLUSIVE);
		set_value(info, JOB_ATTEMPT, Int32GetDatum(info->backlog_row.attempt));
		set_value(info, JOB_GROUP_SEQ, Int64GetDatum(info->backlog_row.group_seq));
	}
	store_close(backlog);
	return found;
}

/* Look for the job's lease, and set the lease-related columns. Returns false if not found. */
static bool
find_lease(JobInfo *info, Snapshot snapshot)
{
	StoreTable *lease = store_open_read(TABLE_LEASE);
	Lease *l = &info->lease;
	bool found = false;

	if (info->token != 0 && store_lease_find(lease, snapshot, info->token, l))
	{
		info->lease_index = lease_job_position(l, info->id);
		found = info->lease_index >= 0;
	}
	/* Without a usable token, we have to scan all leases. */
	found = found || store_lease_find_by_job(lease, snapshot, info->slot, l, &info->lease_index);
	store_close(lease);
	if (!found)
		return false;
	set_value(info, JOB_ATTEMPT, Int32GetDatum(l->attempts[info->lease_index]));
	l->lease_until = max_int64(l->lease_until, lease_extension_get_expiry(l->token, NULL));
	set_time(info, JOB_LEASE_UNTIL, l->lease_until);
	set_time(info, JOB_STARTED, l->started);
	set_value(info, JOB_OUTDATED,
			  BoolGetDatum(slot_bool(info->slot, Anum_job_outdated) ||
						   job_cancel_requested(l, info->lease_index, info->slot)));
	if (!TIMESTAMP_IS_NOEND(l->deadline))
		set_time(info, JOB_DEADLINE, l->deadline);
	if (l->worker)
		set_value(info, JOB_WORKER, PointerGetDatum(l->worker));
	if (l->group_id > 0)
		set_value(info, JOB_GROUP_SEQ, Int64GetDatum(l->group_seqs[info->lease_index]));
	return true;
}

/* Set a live job's progress column. attempt is the current attempt, or else the next one. */
static void
set_progress(JobInfo *info, Snapshot snapshot, int32 attempt)
{
	struct varlena *handler_progress = NULL;
	bool no_progress = false;
	Datum progress;

	/* A running in-database handler may have newer, uncommitted progress in shared memory. */
	if (info->location == JOB_IN_LEASE && info->lease.session < 0)
		handler_progress = executor_slot_get_progress(info->id, info->lease.token);
	progress = handler_progress ? PointerGetDatum(handler_progress)
								: store_progress_read(snapshot, info->id, attempt, &no_progress);
	if (!no_progress)
		set_value(info, JOB_PROGRESS, progress);
}

/* Set the state of a suspended job. "until" is its wakeup time, if it has one. */
static void
set_suspended_state(JobInfo *info, JobLocation location, TimestampTz until)
{
	set_state(info, location, "suspended");
	info->suspended = true;
	if (until < JOBQ_NO_TIMEOUT)
		set_time(info, JOB_RUN_AT, until);
}

/* Set the state of a job that is in its group's backlog. */
static void
set_backlog_state(JobInfo *info)
{
	if (info->backlog_row.suspended)
		set_suspended_state(info, JOB_IN_BACKLOG, info->backlog_row.not_before);
	else if (info->backlog_row.not_before != 0)
	{
		set_state(info, JOB_IN_BACKLOG, "delayed");
		set_time(info, JOB_RUN_AT, info->backlog_row.not_before);
	}
	else
		set_state(info, JOB_IN_BACKLOG, "ready");
}

/*
 * Set the state of a job whose ticket is in the delayed table. A pending job's ticket has no due
 * time, so we report the run_at given at enqueue time, if any.
 */
static void
set_delayed_state(JobInfo *info)
{
	if (info->ticket.suspended)
		set_suspended_state(
			info, TIMESTAMP_IS_NOEND(info->ticket.visible_at) ? JOB_IS_PENDING : JOB_IN_DELAYED,
			info->ticket.visible_at);
	else if (TIMESTAMP_IS_NOEND(info->ticket.visible_at))
	{
		set_state(info, JOB_IS_PENDING, "pending");
		copy_column(info, JOB_RUN_AT, Anum_job_run_at);
	}
	else
	{
		set_state(info, JOB_IN_DELAYED, "delayed");
		set_time(info, JOB_RUN_AT, info->ticket.visible_at);
	}
}

/* Find where a job is waiting, and set its state. Returns false if it is not waiting. */
static bool
locate_waiting_job(JobInfo *info, Snapshot snapshot)
{
	if (find_ticket(info, snapshot, TABLE_READY))
		set_state(info, JOB_IN_READY, "ready");
	else if (find_in_backlog(info, snapshot))
		set_backlog_state(info);
	else if (find_ticket(info, snapshot, TABLE_DELAYED))
		set_delayed_state(info);
	else if (backlog_job_is_joining(info->id))
		set_state(info, JOB_JOINING_GROUP, "ready");
	else
		return false;
	return true;
}

/*
 * Return an unfinished job's state as a text datum, or 0 if the job isn't visible to the snapshot
 * or the current user can't read it. This is cheap enough to call for many jobs, because it doesn't
 * read the payload, failures or leases: a job that is not waiting is assumed to be active.
 */
Datum
job_info_live_state(int64 id, Snapshot snapshot)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	JobInfo info = {.id = id, .slot = store_create_slot(job)};

	if (store_job_fetch(job, snapshot, id, NULL, info.slot))
	{
		slot_getallattrs(info.slot);
		info.queue_id = DatumGetInt32(slot_value(info.slot, Anum_job_queue_id));
		info.queue = queue_by_id(info.queue_id);
		info.enqueued_by = slot_text(info.slot, Anum_job_enqueued_by);
		if (job_info_may_read(&info) && !locate_waiting_job(&info, snapshot))
			set_state(&info, JOB_IN_LEASE, "active");
	}
	ExecDropSingleTupleTableSlot(info.slot);
	store_close(job);
	return info.values[JOB_STATE];
}

/* Load an unfinished job. Returns false if not found. */
static bool
load_live_job(JobInfo *info, Snapshot snapshot)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	bool found;
	int32 last_failed_attempt;

	info->slot = store_create_slot(job);
	found = store_job_fetch(job, snapshot, info->id, NULL, info->slot);
	if (found)
		store_slot_flatten(info->slot);
	store_close(job);
	if (!found)
		return false;
	slot_getallattrs(info->slot);
	set_common_columns(info, Anum_job_queue_id, Anum_job_created, Anum_job_max_attempts,
					   Anum_job_priority, Anum_job_name, Anum_job_group_key, Anum_job_unique_key,
					   Anum_job_payload, Anum_job_headers, Anum_job_crashes, Anum_job_cost,
					   Anum_job_round);
	info->enqueued_by = slot_text(info->slot, Anum_job_enqueued_by);
	copy_column(info, JOB_EXPIRES, Anum_job_expires);
	last_failed_attempt = read_failures(info, snapshot);
	if (locate_waiting_job(info, snapshot))
	{
		/* There is no ticket yet, so derive the attempt count from the recorded failures. */
		if (info->location == JOB_JOINING_GROUP)
			set_value(info, JOB_ATTEMPT, Int32GetDatum(last_failed_attempt));
	}
	else if (find_lease(info, snapshot))
	{
		set_state(info, JOB_IN_LEASE, "active");
		attempts_apply_lease_limit(info->slot, info->lease.handler_attempts);
	}
	else
		info->location = JOB_IS_LOST;
	info->attempts_source =
		attempts_source(info->slot, Anum_job_max_attempts, Anum_job_handler_attempts);
	if (info->queue)
	{
		int32 attempt = DatumGetInt32(info->values[JOB_ATTEMPT]);

		if (info->location != JOB_IN_LEASE)
			attempt++;
		set_progress(info, snapshot, attempt);
		set_value(info, JOB_MAX_ATTEMPTS,
				  Int32GetDatum(attempts_effective_max(info->queue, info->slot, attempt)));
	}
	return true;
}

/* Fill in the result columns from a dead_letter tuple. */
static void
set_dead_letter_columns(JobInfo *info)
{
	set_common_columns(
		info, Anum_dead_letter_queue_id, Anum_dead_letter_created, Anum_dead_letter_max_attempts,
		Anum_dead_letter_priority, Anum_dead_letter_name, Anum_dead_letter_group_key,
		Anum_dead_letter_unique_key, Anum_dead_letter_payload, Anum_dead_letter_headers,
		Anum_dead_letter_crashes, Anum_dead_letter_cost, Anum_dead_letter_round);
	info->enqueued_by = slot_text(info->slot, Anum_dead_letter_enqueued_by);
	copy_column(info, JOB_ATTEMPT, Anum_dead_letter_attempt);
	info->attempts_source = attempts_source(info->slot, Anum_dead_letter_max_attempts,
											Anum_dead_letter_handler_attempts);
	if (info->queue)
	{
		int32 job_max_attempts = slot_int32_or_zero(info->slot, Anum_dead_letter_max_attempts);

		if (job_max_attempts == 0)
			job_max_attempts = slot_int32_or_zero(info->slot, Anum_dead_letter_handler_attempts);
		set_value(
			info, JOB_MAX_ATTEMPTS,
			Int32GetDatum((job_max_attempts > 0 ? job_max_attempts : info->queue->max_attempts) +
						  slot_int32_or_zero(info->slot, Anum_dead_letter_free_attempts)));
	}
	copy_column(info, JOB_LAST_ERROR, Anum_dead_letter_last_error);
	copy_column(info, JOB_WORKER, Anum_dead_letter_worker);
	copy_column(info, JOB_STARTED, Anum_dead_letter_started);
	copy_column(info, JOB_FINISHED, Anum_dead_letter_died);
	copy_column(info, JOB_FAILURES, Anum_dead_letter_failures);
	set_value(info, JOB_OUTDATED, BoolGetDatum(slot_bool(info->slot, Anum_dead_letter_outdated)));
	info->dead_reason = TextDatumGetCString(slot_value(info->slot, Anum_dead_letter_reason));
}

/* Fill in the result columns from a history tuple. */
static void
set_history_columns(JobInfo *info)
{
	set_common_columns(info, Anum_history_queue_id, Anum_history_created, Anum_history_max_attempts,
					   Anum_history_priority, Anum_history_name, Anum_history_group_key,
					   Anum_history_unique_key, Anum_history_payload, Anum_history_headers,
					   Anum_history_crashes, Anum_history_cost, Anum_history_round);
	info->enqueued_by = slot_text(info->slot, Anum_history_enqueued_by);
	copy_column(info, JOB_ATTEMPT, Anum_history_attempt);
	copy_column(info, JOB_WORKER, Anum_history_worker);
	copy_column(info, JOB_PROGRESS, Anum_history_progress);
	copy_column(info, JOB_STARTED, Anum_history_started);
	copy_column(info, JOB_FINISHED, Anum_history_finished);
	copy_column(info, JOB_RESULT, Anum_history_result);
	copy_column(info, JOB_FAILURES, Anum_history_failures);
	if (!slot_attisnull(info->slot, Anum_history_cancelled_by))
	{
		info->failed_dependency = DatumGetInt64(slot_value(info->slot, Anum_history_cancelled_by));
		info->replaced = info->failed_dependency == 0;
	}
	set_last_error(info);
}

/* Load a finished job from the dead-letter table or the history. Returns false if not found. */
static bool
load_finished_job(JobInfo *info, Snapshot snapshot)
{
	FinishedJobLookup lookup = {0};

	info->outcome = store_finished_find(&lookup, snapshot, info->id);
	if (info->outcome != OUTCOME_NONE)
	{
		info->slot = store_create_slot(lookup.open_tables[lookup.found_in]);
		ExecCopySlot(info->slot, lookup.row);
		store_slot_flatten(info->slot);
		slot_getallattrs(info->slot);
		set_state(info, JOB_IS_FINISHED, store_outcome_name(info->outcome));
		if (info->outcome == OUTCOME_DEAD)
			set_dead_letter_columns(info);
		else
			set_history_columns(info);
	}
	store_finished_close(&lookup);
	return info->outcome != OUTCOME_NONE;
}

/*
 * Load a finished job from its outcome row, which is retained because a live job has awaited it.
 * Most columns are left null. Returns false if not found.
 */
static bool
load_retained_outcome(JobInfo *info, Snapshot snapshot)
{
	OutcomeRow row;

	if (!store_outcome_find_awaited(snapshot, info->id, &row))
		return false;
	info->outcome = row.outcome;
	info->queue_id = row.queue_id;
	info->queue = queue_by_id(row.queue_id);
	info->enqueued_by = row.enqueued_by;
	set_state(info, JOB_IS_FINISHED, store_outcome_name(row.outcome));
	set_value(info, JOB_JOB_ID, Int64GetDatum(info->id));
	set_time(info, JOB_FINISHED, row.ended);
	if (info->queue)
		set_value(info, JOB_QUEUE, CStringGetTextDatum(info->queue->name));
	if (row.result)
		set_value(info, JOB_RESULT, JsonbPGetDatum(row.result));
	return true;
}

/*
 * Look up a job, or return NULL if it isn't visible to the snapshot. The result is allocated in the
 * current memory context, and must be released with job_info_free(). token is the job's lease
 * token, or 0 if unknown.
 *
 * This does not check privileges. The caller must make sure that the user can read the job (see
 * job_info_may_read()) before revealing any of its data.
 */
JobInfo *
job_info_find_unchecked(int64 id, int64 token, Snapshot snapshot)
{
	JobInfo *info = palloc0(sizeof(JobInfo));

	info->id = id;
	info->token = token;
	memset(info->nulls, true, sizeof(info->nulls));
	if (!load_live_job(info, snapshot))
	{
		ExecDropSingleTupleTableSlot(info->slot);
		info->slot = NULL;
		if (!load_finished_job(info, snapshot) && !load_retained_outcome(info, snapshot))
			return NULL;
	}
	if (info->nulls[JOB_OUTDATED])
		set_value(info, JOB_OUTDATED, BoolGetDatum(false));
	if (info->nulls[JOB_FAILURES])
		set_value(info, JOB_FAILURES, DirectFunctionCall1(jsonb_in, CStringGetDatum("[]")));
	return info;
}

/* Return true if the current user is allowed to read the job. */
bool
job_info_may_read(const JobInfo *info)
{
	return privileges_held_on_job(info->queue, PRIVILEGES_TO_READ, info->enqueued_by);
}

/* Like job_info_find_unchecked(), but also returns NULL if the user can't read the job. */
JobInfo *
job_info_find(int64 id, Snapshot snapshot)
{
	JobInfo *info = job_info_find_unchecked(id, 0, snapshot);

	if (info && !job_info_may_read(info))
	{
		job_info_free(info);
		return NULL;
	}
	return info;
}

void
job_info_free(JobInfo *info)
{
	if (info->slot)
		ExecDropSingleTupleTableSlot(info->slot);
	pfree(info);
}

/*
 * job(job_id): return a job's details, or no row if the job doesn't exist or the current user can't
 * read it. Like the job_full view, this omits a corrupted job that has neither a ticket nor a
 * lease.
 */
Datum
jobq_job(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	JobInfo *info;

	(void) check_call_allowed("job", CALL_READS);
	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_JOB_COLUMNS)
		elog(ERROR, "job() must return %d columns", NUM_JOB_COLUMNS);
	if (PG_ARGISNULL(0))
		return (Datum) 0;
	info = job_info_find(PG_GETARG_INT64(0), GetActiveSnapshot());
	if (info == NULL)
		return (Datum) 0;
	if (info->location != JOB_IS_LOST)
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, info->values, info->nulls);
	job_info_free(info);
	return (Datum) 0;
}

/*
 * joining(): return the IDs of the jobs that will join a group when this transaction commits. The
 * views need this because such jobs don't have a ticket or backlog row yet.
 */
Datum
jobq_joining(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	int64 *job_ids;
	int n = backlog_get_joining_jobs(&job_ids);

	result_set_init(fcinfo);
	for (int i = 0; i < n; i++)
	{
		Datum value = Int64GetDatum(job_ids[i]);
		bool isnull = false;

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, &value, &isnull);
	}
	return (Datum) 0;
}

/*
 * lease_expiry(token, lease_until): return a lease's effective expiry time, for use in views. This
 * is normally the row's lease_until, but can be later if the lease was extended while another
 * transaction had the row locked. Returns null if either argument is null.
 */
Datum
jobq_lease_expiry(PG_FUNCTION_ARGS)
{
	TimestampTz until;
	int32 queue_id = 0;

	(void) check_call_allowed("lease_expiry", CALL_READS);
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		PG_RETURN_NULL();
	until = lease_extension_get_expiry(PG_GETARG_INT64(0), &queue_id);
	/* Check privileges, since any role can call this function with an arbitrary token. */
	if (until <= PG_GETARG_TIMESTAMPTZ(1) ||
		!privileges_held_on_queue_id(queue_id, PRIVILEGES_TO_LIST))
		until = PG_GETARG_TIMESTAMPTZ(1);
	PG_RETURN_TIMESTAMPTZ(until);
}

/* Return true if the job is unfinished and the current user can read it. */
static bool
may_read_live_job(int64 job_id)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	bool result =
		store_job_fetch(job, GetActiveSnapshot(), job_id, NULL, slot) &&
		privileges_held_on_job(queue_by_id(DatumGetInt32(slot_value(slot, Anum_job_queue_id))),
							   PRIVILEGES_TO_READ, slot_text(slot, Anum_job_enqueued_by));

	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return result;
}

/*
 * handler_progress(job_id, token): return the uncommitted progress reported by a running
 * in-database handler, for the jobs view. Returns null if there is none, or if the current user
 * can't read the job.
 */
Datum
jobq_handler_progress(PG_FUNCTION_ARGS)
{
	struct varlena *value;

	(void) check_call_allowed("handler_progress", CALL_READS);
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		PG_RETURN_NULL();
	value = executor_slot_get_progress(PG_GETARG_INT64(0), PG_GETARG_INT64(1));
	if (value == NULL || !may_read_live_job(PG_GETARG_INT64(0)))
		PG_RETURN_NULL();
	PG_RETURN_POINTER(value);
}

/*
 * long_backlogs(): return candidates for the biggest_groups view. The result includes the groups
 * with the longest backlogs, and possibly some others. Each group's size is estimated as the number
 * of index pages that start with one of its entries. Queues that the current user can't read are
 * omitted.
 */
Datum
jobq_long_backlogs(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	StoreTable *backlog;
	StoreTable *job_group;
	GroupSample *sample;
	int n;

	(void) check_call_allowed("long_backlogs", CALL_READS);
	result_set_init(fcinfo);
	backlog = store_open_read(TABLE_GROUP_BACKLOG);
	n = store_backlog_sample(backlog, &sample);
	store_close(backlog);
	job_group = store_open_read(TABLE_JOB_GROUP);
	for (int i = 0; i < n; i++)
	{
		int32 queue_id =
			store_group_get_queue_id(job_group, GetActiveSnapshot(), sample[i].group_id);
		Datum values[] = {Int32GetDatum(queue_id), Int64GetDatum(sample[i].group_id),
						  Int64GetDatum(sample[i].npages)};
		bool nulls[] = {false, false, false};

		if (queue_id != 0 && privileges_held_on_queue_id(queue_id, PRIVILEGES_TO_READ))
			tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	store_close(job_group);
	pfree(sample);
	return (Datum) 0;
}

/* _live_state(job_id): see job_info_live_state(). */
PG_FUNCTION_INFO_V1(jobq_live_state);
Datum
jobq_live_state(PG_FUNCTION_ARGS)
{
	Datum state;

	(void) check_call_allowed("_live_state", CALL_READS);
	state = PG_ARGISNULL(0) ? 0 : job_info_live_state(PG_GETARG_INT64(0), GetActiveSnapshot());
	if (state == 0)
		PG_RETURN_NULL();
	PG_RETURN_DATUM(state);
}

/*
 * _is_retryable(job_id): return true if the job is waiting out a retry backoff, or is a dead job
 * that a bulk redrive would select.
 */
PG_FUNCTION_INFO_V1(jobq_is_retryable);
Datum
jobq_is_retryable(PG_FUNCTION_ARGS)
{
	JobInfo *job;
	bool retryable;

	(void) check_call_allowed("_is_retryable", CALL_READS);
	job = PG_ARGISNULL(0) ? NULL : job_info_find(PG_GETARG_INT64(0), GetActiveSnapshot());
	if (job == NULL)
		PG_RETURN_BOOL(false);
	if (job->location == JOB_IS_LOST)
		retryable = false;
	else if (strcmp(job_info_get_string(job, JOB_STATE), "delayed") == 0)
		retryable = store_failure_has_retry_at(GetActiveSnapshot(), job->id,
											   DatumGetTimestampTz(job->values[JOB_RUN_AT]));
	else
		retryable =
			job->outcome == OUTCOME_DEAD && !DatumGetBool(job->values[JOB_OUTDATED]) &&
			DatumGetTimestampTz(job->values[JOB_FINISHED]) >= clock_now() - JOBQ_BULK_RETRY_USECS;
	job_info_free(job);
	PG_RETURN_BOOL(retryable);
}
