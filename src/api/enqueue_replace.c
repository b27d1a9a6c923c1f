/*-------------------------------------------------------------------------
 *
 * enqueue_replace.c
 *		Gives a waiting job new content, for enqueue() with on_conflict => 'replace'.
 *
 * The job keeps its id, its unique key and the time when it was first enqueued. Everything else is
 * as if it had been enqueued now. Its failed attempts are forgotten, because they were attempts
 * with the old content. In the same group the job keeps its place, unless it is to start later.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "utils/timestamp.h"

#include "api/enqueue_replace.h"
#include "base/clock.h"
#include "jobs/dependency.h"
#include "jobs/event_buffer.h"
#include "jobs/group_settings.h"
#include "jobs/step.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "transaction/xact.h"

/*
 * Lets the job wait again, with no attempt counted. w says where it waited until now, and old_group
 * is the key of its group at that time, or NULL.
 */
static void
put_back(JobTables *r, QueueInfo *queue, TupleTableSlot *row, const text *old_group, Waited *w,
		 TimestampTz visible_at)
{
	bool isnull;
	Datum key = slot_datum(row, Anum_job_group_key, &isnull);

	if (w->has_group_seq && visible_at <= r->now && !isnull && old_group &&
		same_key(DatumGetTextPP(key), old_group))
	{
		w->row.attempt = 0;
		w->row.suspended_until = 0;
		w->row.since = r->now;
		take_waiting_put_back(queue, row, w);
	}
	else
		transition_requeue(r, queue, row, 0, visible_at);
}

/*
 * Replaces the row of a job that this transaction has taken. job has the old row, row the new one.
 * If a user has updated the old row by hand, job contains that version afterwards.
 */
static void
write_row(JobTables *r, TupleTableSlot *job, TupleTableSlot *row)
{
	bool isnull;

	if (!store_delete_newest(r->job, job))
		store_damaged_job(DatumGetInt64(slot_value(job, Anum_job_id)),
						  "was deleted without its ticket");
	slot_set(row, Anum_job_id, slot_value(job, Anum_job_id));
	slot_set(row, Anum_job_created, slot_value(job, Anum_job_created));
	/* Its batch still waits for the job. */
	(void) slot_datum(job, Anum_job_batch, &isnull);
	slot_copy(row, Anum_job_batch, job, Anum_job_batch);
	dependency_left(job);
	store_insert(r->job, &row, 1);
}

/*
 * Gives a waiting job the content of a new row, which is in a slot of store_slot(). This function
 * sets the id and the creation time in that slot. Never waits for the ticket of the job: returns
 * false if another transaction has locked it, or if the job no longer waits in this queue.
 */
bool
enqueue_replace_job(QueueInfo *queue, int64 job_id, TupleTableSlot *row, TimestampTz visible_at)
{
	JobTables r;
	TupleTableSlot *job;
	Snapshot snapshot;
	Waited waited;
	bool isnull;
	Datum old_group;
	bool taken;

	transition_begin(&r);
	job = store_read_slot(r.job);
	snapshot = store_snapshot();
	taken = store_job_fetch(r.job, snapshot, job_id, NULL, job) &&
			DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue->id &&
			take_waiting(&r, queue, job, snapshot, false, &waited) == WAITING_TAKEN;
	if (taken)
	{
		write_row(&r, job, row);
		old_group = slot_datum(job, Anum_job_group_key, &isnull);
		store_failures_delete(job_id);
		(void) steps_take(queue, job_id, 0, STEPS_FORGET);
		put_back(&r, queue, row, isnull ? NULL : DatumGetTextPP(old_group), &waited, visible_at);
		event_job(queue, EVENT_WAITING, row, 0,
				  visible_at > r.now ? visible_at - r.now : EVENT_NO_DELAY, NULL);
	}
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(job);
	transition_end(&r);
	return taken;
}
