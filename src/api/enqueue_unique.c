/*-------------------------------------------------------------------------
 *
 * enqueue_unique.c
 *		Enqueues a job that has a unique key.
 *
 * With on_conflict => 'replace', a waiting job that owns the key is updated in place. Its failed
 * attempts are discarded, because they applied to the old content. In all other cases the key
 * passes to a new job: an active owner is marked as superseded, and a dead one as outdated. A
 * waiting owner that has started a workflow is canceled, because its steps and waits belong to the
 * old content.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "api/enqueue_unique.h"
#include "base/clock.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "base/minmax.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_settings.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "store/ids_and_tokens.h"
#include "store/job_outcome.h"
#include "store/store_failure.h"
#include "store/store_outcome.h"
#include "store/store_unique.h"
#include "transaction/xact.h"

/* Working state for enqueue_unique(). */
typedef struct UniqueEnqueueState
{
	const JobTemplate *tmpl;
	JobInput *input;
	JobTables tables;
	UniqueKeyContext unique;
	TupleTableSlot *old_job; /* row of the job being replaced */
} UniqueEnqueueState;

/*
 * Return a copy of the job template, with its start time adjusted for max_delay and for any
 * unique_for reservation on the key. The job is made pending if a superseded or cancelled job with
 * the same key is still running and must finish first. "created" is when the job was first
 * enqueued.
 */
static JobTemplate
adjust_start_time(const UniqueEnqueueState *state, TimestampTz created, bool pending)
{
	JobTemplate tmpl = *state->tmpl;

	if (tmpl.on_conflict == CONFLICT_REPLACE)
		tmpl.run_at = Min(tmpl.run_at, timestamp_add(created, tmpl.max_delay));
	if (tmpl.unique_for > 0)
		tmpl.run_at =
			max_int64(tmpl.run_at, unique_key_reserved_until(&state->unique, state->input->id));
	tmpl.visible_at = pending || unique_key_must_wait(&state->unique, state->input->group_key)
						  ? DT_NOEND
						  : tmpl.run_at;
	if (tmpl.run_at >= tmpl.expires_at)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job would expire before its start time"),
						errdetail("Another job has reserved the unique key until after this job's "
								  "expiration time."),
						errhint("Make expires_in longer than unique_for.")));
	return tmpl;
}

static bool
is_declined(const UniqueEnqueueState *state)
{
	return state->tmpl->declined && *state->tmpl->declined;
}

/* Insert a new job, after a lookup has found that the key has no live owner. */
static EnqueueResult
insert_keyed_job(UniqueEnqueueState *state)
{
	TupleTableSlot *row = store_insert_slot(state->tables.job, 0);
	JobTemplate tmpl;

	DEBUG_POINT("key-looked-at");
	if (!unique_key_lock_conflicts(&state->unique))
		return ENQUEUE_RETRY;
	/* Allocate the ID as late as possible, so that duplicates don't consume IDs. */
	if (state->input->id == 0)
		state->input->id = id_allocate_for_jobs(state->tmpl->db, 1);
	tmpl = adjust_start_time(state, state->tmpl->now, state->tmpl->deps.is_pending);
	enqueue_fill_job_slot(row, &tmpl, state->input);
	if (!unique_key_insert_owner(&state->unique, row))
		return ENQUEUE_RETRY;
	enqueue_write_ticket_and_deps(&tmpl, state->input, row);
	return ENQUEUE_INSERTED;
}

/*
 * Return true if a replaced job that is ready to run can keep its position in the queue.
 *
 * In an ordered group, the new content must not overtake jobs enqueued before it, unless max_delay
 * has elapsed. A job in retry backoff always moves to the back: replacing it resets its attempts,
 * so it could otherwise hold up the group forever.
 */
static bool
can_keep_position(const UniqueEnqueueState *state, const WaitingJobLocation *location,
				  TimestampTz created)
{
	const JobTemplate *tmpl = state->tmpl;
	text *old_group = slot_text(state->old_job, Anum_job_group_key);
	text *group = state->input->group_key;

	if (!old_group && !group)
		return location->ticket.seq != 0 && location->ticket.lane != LANE_SUSPECT;
	return location->in_backlog && location->visible_at <= tmpl->now && group && old_group &&
		   keys_equal(group, old_group) &&
		   (queue_is_parallel(tmpl->queue) || timestamp_add(created, tmpl->max_delay) <= tmpl->now);
}

/*
 * A parent job's worker can read its children's results regardless of privileges. Revoke that
 * access when a child is replaced, since the new content may belong to another role.
 */
static void
revoke_parent_access(TupleTableSlot *job, int64 id)
{
	if (!slot_attisnull(job, Anum_job_batch))
		store_member_unset_child(DatumGetInt64(slot_value(job, Anum_job_batch)), id);
}

/* Overwrite the key owner's content and requeue it. The caller has removed it from its queue. */
static void
replace_job_content(UniqueEnqueueState *state, WaitingJobLocation *location)
{
	TimestampTz created = DatumGetTimestampTz(slot_value(state->old_job, Anum_job_created));
	TupleTableSlot *row = store_insert_slot(state->tables.job, 0);
	JobTemplate tmpl;

	state->input->id = DatumGetInt64(slot_value(state->old_job, Anum_job_id));
	if (!store_delete_latest(state->tables.job, state->old_job))
		store_report_corrupt_job(state->input->id, "was deleted, but its ticket still exists");
	unique_key_prepare_lookups(&state->unique, 1);
	(void) unique_key_find_conflicts(&state->unique, state->input->unique_key);
	tmpl = adjust_start_time(state, created, TIMESTAMP_IS_NOEND(location->visible_at));

	enqueue_fill_job_slot(row, &tmpl, state->input);
	slot_getallattrs(state->old_job);
	slot_copy_attr(row, Anum_job_created, state->old_job, Anum_job_created);
	slot_copy_attr(row, Anum_job_after_dead, state->old_job, Anum_job_after_dead);
	slot_copy_attr(row, Anum_job_batch, state->old_job, Anum_job_batch);
	slot_copy_attr(row, Anum_job_dependent, state->old_job, Anum_job_dependent);
	store_insert(state->tables.job, &row, 1);
	store_failures_delete(state->input->id);
	revoke_parent_access(state->old_job, state->input->id);

	location->attempt = location->ticket.attempt = 0;
	if (tmpl.visible_at <= state->tables.now && can_keep_position(state, location, created))
		waiting_job_make_ready(&state->tables, tmpl.queue, row, location);
	else
		transition_requeue(&state->tables, tmpl.queue, row, 0, tmpl.visible_at);
	if (!TIMESTAMP_IS_NOEND(tmpl.visible_at))
		event_emit_job(tmpl.queue, EVENT_WAITING, row, 0,
					   tmpl.visible_at > tmpl.now ? tmpl.visible_at - tmpl.now : EVENT_NO_DELAY,
					   NULL);
}

/*
 * Update a live key owner in place if possible. Otherwise make it give up the key, and return
 * ENQUEUE_RETRY. Waits if the job is locked.
 */
static EnqueueResult
replace_key_owner(UniqueEnqueueState *state, Snapshot snapshot, int64 owner_id)
{
	QueueInfo *queue = state->tmpl->queue;
	WaitingJobLocation location;

	if (!store_job_fetch(state->tables.job, snapshot, owner_id, NULL, state->old_job) ||
		slot_bool(state->old_job, Anum_job_outdated))
		return ENQUEUE_RETRY;
	switch (waiting_job_remove(&state->tables, queue, state->old_job, snapshot, true, &location))
	{
		case JOB_REMOVE_BUSY:
			break;
		case JOB_REMOVE_NOT_WAITING:
			DEBUG_POINT("holder-active");
			(void) outgoing_job_lock_and_outdate(state->tables.job, state->old_job, true);
			break;
		case JOB_REMOVE_OK:
			/* A job that has been dequeued may have used its ID as an idempotency key. */
			if (slot_attisnull(state->old_job, Anum_job_left_token))
			{
				replace_job_content(state, &location);
				return ENQUEUE_REPLACED;
			}
			(void) transition_finish(&state->tables, queue, state->old_job, OUTCOME_CANCELLED,
									 &(JobAttempt) {.number = location.attempt, .replaced = true});
			CommandCounterIncrement();
			break;
	}
	return ENQUEUE_RETRY;
}

static EnqueueResult
try_replace_keyed_job(UniqueEnqueueState *state)
{
	Snapshot snapshot;
	EnqueueResult result;
	int64 owner_id;
	bool is_free =
		enqueue_key_is_free(state->tmpl, &state->unique, state->input->unique_key, &owner_id);

	if (is_declined(state))
		return ENQUEUE_DUPLICATE;
	if (is_free || state->unique.owner.job_id == 0)
		return insert_keyed_job(state);
	store_unique_end(&state->unique.lookup);
	state->old_job = store_create_slot(state->tables.job);
	snapshot = store_get_snapshot();
	result = replace_key_owner(state, snapshot, owner_id);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(state->old_job);
	return result;
}

static EnqueueResult
try_insert_keyed_job(UniqueEnqueueState *state)
{
	int64 owner_id;
	bool is_free =
		enqueue_key_is_free(state->tmpl, &state->unique, state->input->unique_key, &owner_id);

	if (is_declined(state))
		return ENQUEUE_DUPLICATE;
	if (is_free)
		return insert_keyed_job(state);
	if (owner_id == 0)
		return ENQUEUE_RETRY;
	enqueue_check_duplicate(state->tmpl, &state->unique, state->input->unique_key, owner_id);
	state->input->id = owner_id;
	return ENQUEUE_DUPLICATE;
}

/*
 * Enqueue a job that has a unique key. On entry, input->id is the ID to use for a new job, or 0 to
 * allocate one. On return, it identifies the inserted, replaced or existing job. We wait for
 * transactions that have locked the key or one of its jobs, except when spawning a child.
 *
 * Errors: 22023 if the job would expire before another job's reservation runs out; 55P03 if a child
 * would have to wait. See also enqueue_check_duplicate().
 */
EnqueueResult
enqueue_unique(const JobTemplate *tmpl, JobInput *input)
{
	UniqueEnqueueState state = {.tmpl = tmpl, .input = input};
	EnqueueResult result = ENQUEUE_RETRY;

	transition_begin(&state.tables);
	/*
	 * Don't wait for locks in spawn(). It holds the parent's lock and processes keys in input
	 * order, so it could deadlock. Waiting would rarely help anyway, since spawn() fails if the
	 * other transaction ends up with the key.
	 */
	unique_key_begin(&state.unique, tmpl->queue, state.tables.job, !tmpl->deps.batch_is_parent);
	while (result == ENQUEUE_RETRY)
	{
		CHECK_FOR_INTERRUPTS();
		result = tmpl->on_conflict == CONFLICT_REPLACE ? try_replace_keyed_job(&state)
													   : try_insert_keyed_job(&state);
		if (result == ENQUEUE_RETRY && !state.unique.wait)
			ereport(ERROR,
					(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					 errmsg("unique key \"%s\" in queue \"%s\" is locked by another "
							"transaction",
							text_to_cstring(input->unique_key), tmpl->queue->name),
					 errhint("Try again after the other transaction commits or rolls back.")));
	}
	if (tmpl->unique_for > 0 && result != ENQUEUE_DUPLICATE)
		unique_key_reserve(&state.unique, input->unique_key, input->id, tmpl->name, tmpl->now,
						   tmpl->unique_for);
	unique_key_end(&state.unique);
	transition_end(&state.tables);
	return result;
}
