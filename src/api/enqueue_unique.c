/*-------------------------------------------------------------------------
 *
 * enqueue_unique.c
 *		Enqueues a job that has a unique key.
 *
 * With on_conflict => 'replace', a waiting job that holds the key is updated in place. Its failed
 * attempts are discarded, because they applied to the old content. In every other case the key
 * moves to a new job: an active holder is marked as leaving, and a dead one as outdated. A waiting
 * holder that has started a workflow is canceled, because its steps and waits belong to the old
 * content.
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
#include "jobs/leaving.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* A call of enqueue_unique(). */
typedef struct Keyed
{
	const JobTemplate *asked;
	JobInput *input;
	JobTables tables;
	UniqueWork unique;
	TupleTableSlot *old; /* the row of the holder that is replaced */
} Keyed;

/*
 * Returns the template of the call with the start that follows from the traces of the key. created
 * is when the job was first enqueued.
 */
static JobTemplate
plan_start(const Keyed *k, TimestampTz created, bool pending)
{
	JobTemplate t = *k->asked;

	if (t.on_conflict == CONFLICT_REPLACE)
		t.run_at = Min(t.run_at, timestamp_add(created, t.max_delay));
	if (t.unique_for > 0)
		t.run_at = max_int64(t.run_at, unique_reserved_until(&k->unique, k->input->id));
	t.visible_at =
		pending || unique_must_wait(&k->unique, k->input->group_key) ? DT_NOEND : t.run_at;
	if (t.run_at >= t.expires)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job would expire before its start time"),
						errdetail("Another job has reserved the unique key until after this job's "
								  "expiration time."),
						errhint("Make expires_in longer than unique_for.")));
	return t;
}

/* Adds a new job, after a lookup has found no live holder. */
static Enqueued
add_job(Keyed *k)
{
	TupleTableSlot *row = store_slot(k->tables.job, 0);
	JobTemplate t;

	DEBUG_POINT("key-looked-at");
	if (!unique_lock_traces(&k->unique))
		return ENQUEUED_NOT_YET;
	/* Allocate the id only now, so that duplicates do not use up ids. */
	if (k->input->id == 0)
		k->input->id = id_allocate_jobs(k->asked->db, 1);
	t = plan_start(k, k->asked->now, k->asked->after.waits);
	enqueue_fill(row, &t, k->input);
	if (!unique_insert(&k->unique, row))
		return ENQUEUED_NOT_YET;
	enqueue_complete_job(&t, k->input, row);
	return ENQUEUED_NEW;
}

/*
 * Returns true if a holder that is ready with its new content stays where it has waited. In an
 * ordered group, the content must not overtake jobs that were enqueued before it, unless max_delay
 * is over. A job in its backoff always moves, because new content has all its attempts again, and
 * could hold up the group for ever.
 */
static bool
keeps_turn(const Keyed *k, const Waited *w, TimestampTz created)
{
	const JobTemplate *t = k->asked;
	text *old_group = slot_text(k->old, Anum_job_group_key);
	text *group = k->input->group_key;

	if (!old_group && !group)
		return w->ticket.seq != 0 && w->ticket.lane != LANE_SUSPECT;
	return w->has_group_seq && w->visible_at <= t->now && group && old_group &&
		   same_key(group, old_group) &&
		   (queue_is_parallel(t->queue) || timestamp_add(created, t->max_delay) <= t->now);
}

/*
 * The worker of a parent may read the results of its children, whatever its privileges. That must
 * end when a child gets new content, which can be that of another role.
 */
static void
hide_from_parent(TupleTableSlot *job, int64 id)
{
	if (!slot_attisnull(job, Anum_job_batch))
		store_member_unset_child(DatumGetInt64(slot_value(job, Anum_job_batch)), id);
}

/* Gives the holder the new content. This transaction has taken it from where it waited. */
static void
replace_content(Keyed *k, Waited *waited)
{
	TimestampTz created = DatumGetTimestampTz(slot_value(k->old, Anum_job_created));
	TupleTableSlot *row = store_slot(k->tables.job, 0);
	JobTemplate t;

	k->input->id = DatumGetInt64(slot_value(k->old, Anum_job_id));
	if (!store_delete_newest(k->tables.job, k->old))
		store_damaged_job(k->input->id, "was deleted, but its ticket still exists");
	unique_expect(&k->unique, 1);
	(void) unique_find_traces(&k->unique, k->input->unique_key);
	t = plan_start(k, created, TIMESTAMP_IS_NOEND(waited->visible_at));

	enqueue_fill(row, &t, k->input);
	slot_getallattrs(k->old);
	slot_copy(row, Anum_job_created, k->old, Anum_job_created);
	slot_copy(row, Anum_job_after_dead, k->old, Anum_job_after_dead);
	slot_copy(row, Anum_job_left_token, k->old, Anum_job_left_token);
	slot_copy(row, Anum_job_batch, k->old, Anum_job_batch);
	slot_copy(row, Anum_job_dependent, k->old, Anum_job_dependent);
	store_insert(k->tables.job, &row, 1);
	store_failures_delete(k->input->id);
	step_clear_progress(t.queue, k->input->id);
	hide_from_parent(k->old, k->input->id);

	waited->attempt = waited->ticket.attempt = 0;
	if (t.visible_at <= k->tables.now && keeps_turn(k, waited, created))
		take_waiting_wake(&k->tables, t.queue, row, waited);
	else
		transition_requeue(&k->tables, t.queue, row, 0, t.visible_at);
	if (!TIMESTAMP_IS_NOEND(t.visible_at))
		event_job(t.queue, EVENT_WAITING, row, 0,
				  t.visible_at > t.now ? t.visible_at - t.now : EVENT_NO_DELAY, NULL);
}

/* Gives a live holder the new content, or takes the key from it. Waits if it is locked. */
static Enqueued
meet_holder(Keyed *k, Snapshot snapshot, int64 holder)
{
	QueueInfo *queue = k->asked->queue;
	Waited waited;

	if (!store_job_fetch(k->tables.job, snapshot, holder, NULL, k->old) ||
		slot_flag(k->old, Anum_job_outdated))
		return ENQUEUED_NOT_YET;
	switch (take_waiting(&k->tables, queue, k->old, snapshot, true, &waited))
	{
		case WAITING_BUSY:
			break;
		case WAITING_NOT:
			DEBUG_POINT("holder-active");
			(void) leaving_mark(k->tables.job, k->old, true);
			break;
		case WAITING_TAKEN:
			if (!slot_flag(k->old, Anum_job_awaited) && !steps_or_waits_exist(queue, holder))
			{
				replace_content(k, &waited);
				return ENQUEUED_REPLACED;
			}
			(void) transition_finish(&k->tables, queue, k->old, OUTCOME_CANCELLED,
									 &(Attempt){.attempt = waited.attempt});
			CommandCounterIncrement();
			break;
	}
	return ENQUEUED_NOT_YET;
}

static Enqueued
try_replace(Keyed *k)
{
	Snapshot snapshot;
	Enqueued result;
	int64 holder;

	if (enqueue_key_is_free(k->asked, &k->unique, k->input->unique_key, &holder) ||
		k->unique.found.job_id == 0)
		return add_job(k);
	store_unique_end(&k->unique.lookup);
	k->old = store_read_slot(k->tables.job);
	snapshot = store_snapshot();
	result = meet_holder(k, snapshot, holder);
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(k->old);
	return result;
}

static Enqueued
try_add(Keyed *k)
{
	int64 holder;

	if (enqueue_key_is_free(k->asked, &k->unique, k->input->unique_key, &holder))
		return add_job(k);
	if (holder == 0)
		return ENQUEUED_NOT_YET;
	enqueue_check_duplicate(k->asked, &k->unique, k->input->unique_key, holder);
	k->input->id = holder;
	return ENQUEUED_DUPLICATE;
}

/*
 * Enqueues a job that has a unique key. input->id is the id for a new job, or 0. It is set to the
 * job that has got the content, or of which the content is a duplicate. Waits for other
 * transactions that have locked the key or one of its jobs, unless the job is a child.
 *
 * Errors: 22023 if the job would expire while it waits for the reservation of another one; 55P03 if
 * a child would have to wait; those of enqueue_check_duplicate().
 */
Enqueued
enqueue_unique(const JobTemplate *t, JobInput *input)
{
	Keyed k = {.asked = t, .input = input};
	Enqueued result = ENQUEUED_NOT_YET;

	transition_begin(&k.tables);
	/*
	 * spawn() has locked the parent, and takes keys in the order of the children, so a wait could
	 * deadlock. It would seldom help, because no child can have a key that another job gets.
	 */
	unique_begin(&k.unique, t->queue, k.tables.job, !t->after.children);
	while (result == ENQUEUED_NOT_YET)
	{
		CHECK_FOR_INTERRUPTS();
		result = t->on_conflict == CONFLICT_REPLACE ? try_replace(&k) : try_add(&k);
		if (result == ENQUEUED_NOT_YET && !k.unique.wait)
			ereport(ERROR,
					(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					 errmsg("unique key \"%s\" in queue \"%s\" is locked by another "
							"transaction",
							text_to_cstring(input->unique_key), t->queue->name),
					 errhint("Try again after the other transaction commits or rolls back.")));
	}
	if (t->unique_for > 0 && result != ENQUEUED_DUPLICATE)
		unique_reserve(&k.unique, input->unique_key, input->id, t->now, t->unique_for);
	unique_end(&k.unique);
	transition_end(&k.tables);
	return result;
}
