/*-------------------------------------------------------------------------
 *
 * unique_key.c
 *		Unique keys: finds out which job has a key, and takes and releases keys.
 *
 * An enqueue that finds its key taken writes nothing. It also locks nothing, with one exception:
 * the job gives up the key when it starts. The caller then relies on this job to see what its
 * transaction has written. So the job must not start before this transaction ends. The enqueue
 * locks the job's ticket, and dequeues skip it.
 *
 * The transaction that ends a job's hold on its key also writes the window. So a transaction that
 * has got the key in the index sees every window of it, and only this transaction deletes an
 * expired one. The scheduler deletes the others (delete_expired_keys.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/unique_key.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/*
 * If a job has a key but no ticket, it is just moving to another place. The search is repeated at
 * most this many times.
 */
#define MAX_SEARCHES 1000

/*
 * Prepares lookups of keys in a queue. unique_end() must follow. With wait = false, a lookup does
 * not wait for transactions that decide whether a key is free.
 */
void
unique_begin(UniqueWork *u, QueueInfo *queue, StoreTable *job, bool wait)
{
	u->queue = queue;
	u->wait = wait;
	u->found.job_id = u->replaces_window = 0;
	store_unique_begin(&u->lookup, job);
	u->window = store_open(TABLE_UNIQUE_WINDOW);
	u->windows = store_windows_exist(u->window);
	/*
	 * The slots are made here, so that the caller can look up keys in a memory context that it
	 * resets.
	 */
	store_make_read_slot(job);
	store_make_read_slot(u->window);
}

void
unique_end(UniqueWork *u)
{
	store_unique_end(&u->lookup);
	store_close(u->window);
}

/*
 * Locks a row until this transaction ends, so that no other transaction can delete it. Waits for a
 * transaction that has locked or deleted it. Returns false if the row is gone.
 */
static bool
lock_row(StoreTable *t, ItemPointer tid, Snapshot snapshot)
{
	TupleTableSlot *slot = store_read_slot(t);
	TM_Result result = store_lock(t, tid, snapshot, slot, LockTupleKeyShare, true);

	ExecDropSingleTupleTableSlot(slot);
	return result == TM_Ok;
}

static bool
lock_ticket(QueueInfo *queue, JobqTable which, Snapshot snapshot, const UniqueHolder *holder)
{
	StoreTable *t = store_open(which);
	Ticket ticket;
	bool locked = store_ticket_find(which, t, snapshot, holder->job_id, queue->id, holder->priority,
									&ticket) &&
				  lock_row(t, &ticket.tid, snapshot);

	/*
	 * Claims that skip the locked ticket move their cursors past it. So this transaction announces
	 * the ticket again when it ends, by a commit or by an abort.
	 */
	if (locked && which == TABLE_READY)
	{
		xact_took_ready(queue, ticket.lane, ticket.priority, ticket.seq);
		xact_made_ready(queue, ticket.lane, ticket.priority, ticket.seq, ticket.seq, 1);
	}
	else if (locked)
		xact_made_delayed(queue, ticket.visible_at);
	store_close(t);
	return locked;
}

static bool
lock_backlog_row(Snapshot snapshot, int64 job_id)
{
	StoreTable *backlog = store_open(TABLE_GROUP_BACKLOG);
	BacklogRow row;
	bool locked = store_backlog_of_job(backlog, snapshot, job_id, &row) &&
				  lock_row(backlog, &row.tid, snapshot);

	store_close(backlog);
	return locked;
}

/*
 * Locks the ticket of a waiting job, or its row in the backlog of its group, so that the job does
 * not start before this transaction ends. Returns false if it has started, or has moved since the
 * snapshot.
 */
static bool
lock_waiting_job(QueueInfo *queue, const UniqueHolder *holder)
{
	/* One snapshot for all places, as the job can move from one to another. */
	Snapshot snapshot = store_snapshot();
	bool locked = lock_ticket(queue, TABLE_READY, snapshot, holder) ||
				  lock_ticket(queue, TABLE_DELAYED, snapshot, holder) ||
				  lock_backlog_row(snapshot, holder->job_id);

	store_snapshot_done(snapshot);
	return locked;
}

/*
 * Returns a copy of the first key from .. to, both included, that a job has, or that another
 * transaction is just inserting or deleting. Returns NULL if there is none.
 */
text *
unique_next(UniqueWork *u, const text *from, const text *to)
{
	return store_unique_next(&u->lookup, u->queue->id, from, to);
}

/*
 * Returns when the window of a key ends, and sets *holder to the last job that had the key. Returns
 * DT_NOBEGIN if there is no window, or if it has expired. The answer is a hint: only
 * unique_insert() and unique_has_new_window() find out for certain.
 */
TimestampTz
unique_window_end(UniqueWork *u, const text *key, int64 *holder)
{
	Snapshot snapshot;
	UniqueWindow row;
	bool found;

	if (!u->windows)
		return DT_NOBEGIN;
	snapshot = store_snapshot();
	found = store_window_find(u->window, snapshot, u->queue->id, key, &row);
	store_snapshot_done(snapshot);
	if (!found || row.until <= clock_now())
		return DT_NOBEGIN;
	*holder = row.job_id;
	return row.until;
}

/* Returns true if unique_window_end() finds a window of another job than for_job. */
bool
unique_has_window(UniqueWork *u, const text *key, int64 for_job, int64 *holder)
{
	return !TIMESTAMP_IS_NOBEGIN(unique_window_end(u, key, holder)) && *holder != for_job;
}

/*
 * Returns true if no job has the key and it has no window. Otherwise sets *holder to the job that
 * has or had it, or to 0 if another transaction that has not ended decides, which can happen only
 * with wait = false. Ignores the window of the job for_job.
 *
 * If a waiting job has the key and gives it up when it starts, keeps this job from starting until
 * this transaction ends.
 */
bool
unique_is_free(UniqueWork *u, const text *key, int64 for_job, int64 *holder)
{
	for (int searches = 1;; searches++)
	{
		UniqueHolder *found = &u->found;

		switch (store_unique_find(&u->lookup, u->queue->id, key, u->wait, found))
		{
			case UNIQUE_KEY_BUSY:
				*holder = 0;
				return false;
			case UNIQUE_KEY_FREE:
				found->job_id = 0;
				return !unique_has_window(u, key, for_job, holder);
			case UNIQUE_KEY_TAKEN:
				*holder = found->job_id;
				if (found->mine || !found->until_started || !u->wait || searches > MAX_SEARCHES ||
					lock_waiting_job(u->queue, found))
					return false;
				break;
		}
	}
}

/*
 * Returns true if the key has got a window since the caller looked it up. Deletes the window if it
 * has expired or is that of the job for_job. The caller's row must have the key in the index.
 */
static bool
has_new_window(UniqueWork *u, const text *key, int64 for_job)
{
	Snapshot snapshot;
	UniqueWindow row;
	bool came = false;

	/* The job that had the key may have made the first window. */
	u->windows = u->windows || store_windows_exist(u->window);
	if (!u->windows)
		return false;
	snapshot = store_snapshot();
	if (store_window_find(u->window, snapshot, u->queue->id, key, &row))
	{
		came = row.job_id != for_job && row.job_id != u->replaces_window && row.until > clock_now();
		/* Does nothing if the scheduler has deleted it already. */
		if (!came)
			(void) store_delete(u->window, &row.tid, true);
	}
	store_snapshot_done(snapshot);
	return came;
}

/*
 * Returns true if a key has got a window since the caller looked it up. Call it after
 * store_enter_deferred() has entered the rows in the index, and after unique_begin().
 */
bool
unique_has_new_window(UniqueWork *u, const text *key)
{
	return u->windows && has_new_window(u, key, 0);
}

/* Called by store_insert_unique() while the row is in the index, but can still be removed. */
static bool
may_stay(void *arg, TupleTableSlot *row)
{
	bool isnull;
	Datum key = slot_datum(row, Anum_job_unique_key, &isnull);

	return !has_new_window(arg, DatumGetTextPP(key), DatumGetInt64(slot_value(row, Anum_job_id)));
}

/*
 * Inserts the row of a job with a unique key. The row is in a slot of store_slot(). Returns false
 * if another job has taken the key since the lookup, or if the key has got a window; no row is left
 * behind then.
 */
bool
unique_insert(UniqueWork *u, StoreTable *job, TupleTableSlot *row)
{
	return store_insert_unique(job, INDEX_JOB_UNIQUE_KEY, row, may_stay, u);
}

/*
 * Releases the key of a job that ends, or that starts and gives up its key then. Writes a window if
 * the key is to stay taken. *window is the open table, or NULL if it is not open yet.
 */
void
unique_release(StoreTable **window, TupleTableSlot *job, TimestampTz now)
{
	bool isnull;
	bool no_scope;
	Datum until = slot_datum(job, Anum_job_unique_until, &isnull);
	Datum started = slot_datum(job, Anum_job_unique_started, &no_scope);
	text *key;

	/*
	 * Without a window, the key is free as soon as the index has no row with it. A job that gave up
	 * its key when it started has its window already.
	 */
	if (isnull || DatumGetTimestampTz(until) <= now || (!no_scope && DatumGetBool(started)))
		return;
	key = slot_text(job, Anum_job_unique_key);
	if (key == NULL)
		return; /* only a row that jobq has not written has such a time without a key */
	store_window_insert(store_open_once(window, TABLE_UNIQUE_WINDOW),
						DatumGetInt32(slot_value(job, Anum_job_queue_id)), key,
						DatumGetInt64(slot_value(job, Anum_job_id)), DatumGetTimestampTz(until));
	tell_scheduler(TASK_DELETE_EXPIRED_UNIQUE_KEYS, DatumGetTimestampTz(until));
}

/*
 * Takes a job that stays alive out of the index of keys, without a window. Writes a new version of
 * the job's row, and sets job->tts_tid to its address. All columns of the slot are read afterwards.
 */
void
unique_give_up(StoreTable *table, TupleTableSlot *job)
{
	TupleTableSlot *row;
	TM_Result result;

	do
	{
		row = store_slot_copy(table, job, Natts_job);
		slot_set(row, Anum_job_unique_started, BoolGetDatum(true));
		result = store_update(table, &job->tts_tid, row);
		/* A user can have updated the row by hand. */
	} while (result == TM_Updated && store_follow(table, job));
	if (result != TM_Ok)
		store_damaged_job(DatumGetInt64(slot_value(job, Anum_job_id)),
						  "was deleted without its ticket");
	job->tts_tid = row->tts_tid;
}

/*
 * Releases the key of a job before its end: because it starts and gives up its key then, or because
 * it is cancelled while it runs. Does nothing if this has happened before. See unique_give_up().
 */
void
unique_release_early(StoreTable *table, StoreTable **window, TupleTableSlot *job, TimestampTz now)
{
	bool isnull;
	Datum started = slot_datum(job, Anum_job_unique_started, &isnull);

	if (!isnull && DatumGetBool(started))
		return;
	unique_release(window, job, now);
	unique_give_up(table, job);
}
