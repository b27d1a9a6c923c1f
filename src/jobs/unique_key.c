/*-------------------------------------------------------------------------
 *
 * unique_key.c
 *		Finds the holder of a unique key, and passes the key on to another job.
 *
 * Live key holders are in a unique index. A key can also have "traces": a dead holder, a leaving
 * job or a reservation. Only a transaction that has inserted or deleted the key's index entry can
 * create a trace. To take a key, a transaction therefore reads the traces, inserts its index entry,
 * and checks that the traces have not changed.
 *
 * An enqueue that finds its key taken writes and locks nothing. keys.md in this directory has the
 * rules, with the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/cancel.h"
#include "jobs/groups/group_lease.h"
#include "jobs/leaving.h"
#include "jobs/unique_key.h"
#include "transaction/tell_scheduler.h"

/* For fewer keys, a search whether the queue has any traces costs more than it can save. */
#define MANY_KEYS 16

static int
by_lock_order(const void *a, const void *b)
{
	const JobToLock *x = a;
	const JobToLock *y = b;
	int result = (x->key != NULL) - (y->key != NULL);

	if (x->key && y->key)
		result =
			x->queue_id != y->queue_id ? x->queue_id - y->queue_id : compare_keys(x->key, y->key);
	return result != 0 ? result : (x->id > y->id) - (x->id < y->id);
}

/*
 * Sorts jobs into the order in which every call locks them: first those without a key by their ids,
 * then the others by queue and key.
 */
void
unique_sort_for_locks(JobToLock *jobs, int n)
{
	qsort(jobs, n, sizeof(JobToLock), by_lock_order);
}

/*
 * Prepares lookups of keys in a queue. unique_end() must follow. With wait = false, nothing waits
 * for transactions that decide whether a key is free.
 */
void
unique_begin(UniqueWork *u, QueueInfo *queue, StoreTable *job, bool wait)
{
	*u = (UniqueWork){.queue = queue, .wait = wait};
	store_unique_begin(&u->lookup, job);
	u->dead = store_open(TABLE_DEAD_LETTER);
	u->window = store_open(TABLE_UNIQUE_WINDOW);
	u->dead_row = store_read_slot(u->dead);
	u->leaving_row = store_read_slot(job);
	unique_expect(u, 1);
}

void
unique_end(UniqueWork *u)
{
	store_unique_end(&u->lookup);
	ExecDropSingleTupleTableSlot(u->leaving_row);
	ExecDropSingleTupleTableSlot(u->dead_row);
	store_close(u->window);
	store_close(u->dead);
}

/*
 * Finds out which kinds of traces exist by now, so that the lookups of so many keys can leave out
 * the others.
 */
void
unique_expect(UniqueWork *u, int nkeys)
{
	int32 queue_id = nkeys < MANY_KEYS ? 0 : u->queue->id;

	u->any_dead = store_keys_exist(u->dead, INDEX_DEAD_LETTER_KEY, queue_id);
	u->any_leaving = store_keys_exist(u->lookup.job, INDEX_JOB_LEAVING, queue_id);
	u->any_reserved = store_keys_exist(u->window, INDEX_UNIQUE_WINDOW_PKEY, queue_id);
}

/*
 * Sets u->traces, and returns true if the key has any. The answer is certain if this transaction
 * had the key in the index at the last unique_expect().
 */
bool
unique_find_traces(UniqueWork *u, const text *key)
{
	KeyTraces *traces = &u->traces;
	int32 queue_id = u->queue->id;
	Snapshot snapshot;

	*traces = (KeyTraces){0};
	if (!u->any_dead && !u->any_leaving && !u->any_reserved)
		return false;
	snapshot = store_snapshot();
	if (u->any_dead)
		traces->dead =
			store_unique_job(u->dead, INDEX_DEAD_LETTER_KEY, snapshot, queue_id, key, u->dead_row);
	if (traces->dead == u->redriven)
		traces->dead = 0;
	if (u->any_leaving)
		traces->leaving = store_unique_job(u->lookup.job, INDEX_JOB_LEAVING, snapshot, queue_id,
										   key, u->leaving_row);
	if (u->any_reserved && u->redriven == 0)
		traces->reserved = store_window_find(u->window, snapshot, queue_id, key, clock_now());
	store_snapshot_done(snapshot);
	return traces->dead != 0 || traces->leaving != 0 || traces->reserved.job_id != 0;
}

/*
 * Returns a copy of the first key from .. to, both included, that has a live holder, or that
 * another transaction is just inserting or deleting. Returns NULL if there is none.
 */
text *
unique_next(UniqueWork *u, const text *from, const text *to)
{
	return store_unique_next(&u->lookup, u->queue->id, from, to);
}

/*
 * Returns true if a key is neither busy nor reserved. Otherwise sets *holder to the job that is the
 * cause, or to 0 if an open transaction decides, which can happen only with wait = false. Sets
 * u->found, and u->traces if the key has no live holder.
 */
bool
unique_is_free(UniqueWork *u, const text *key, int64 *holder)
{
	UniqueKeyState state = store_unique_find(&u->lookup, u->queue->id, key, u->wait, &u->found);
	text *group;

	if (state != UNIQUE_KEY_TAKEN)
		u->found.job_id = 0;
	*holder = u->found.job_id;
	if (state != UNIQUE_KEY_FREE)
		return false;
	(void) unique_find_traces(u, key);
	group = u->traces.dead != 0 ? slot_text(u->dead_row, Anum_dead_letter_group_key) : NULL;
	*holder = group && group_lease_is_blocked_by(u->queue, group, u->traces.dead)
				  ? u->traces.dead
				  : u->traces.reserved.job_id;
	return *holder == 0;
}

/* Locks the version of a row that the slot contains. Returns false if that is not possible. */
static bool
lock_row(StoreTable *table, TupleTableSlot *row, bool wait)
{
	Snapshot snapshot = store_snapshot();
	ItemPointerData tid = row->tts_tid;
	TM_Result result = store_lock(table, &tid, snapshot, row, LockTupleNoKeyExclusive, wait);

	store_snapshot_done(snapshot);
	return result == TM_Ok;
}

/*
 * Locks the dead holder and the leaving job that the last lookup has found. Returns false if one of
 * them has changed since, or with wait = false is locked.
 */
bool
unique_lock_traces(UniqueWork *u)
{
	return (u->traces.dead == 0 || lock_row(u->dead, u->dead_row, u->wait)) &&
		   (u->traces.leaving == 0 || lock_row(u->lookup.job, u->leaving_row, u->wait));
}

/* Returns true if a holder with this group key, or NULL, is pending by the last lookup. */
bool
unique_must_wait(const UniqueWork *u, const text *group_key)
{
	return u->traces.leaving != 0 && leaving_holds_back(u->queue, u->leaving_row, group_key);
}

/* Called by store_insert_unique() while the row is in the index, but can still be removed. */
static bool
may_stay(void *arg, TupleTableSlot *row)
{
	UniqueWork *u = arg;
	KeyTraces before = u->traces;

	unique_expect(u, 1);
	(void) unique_find_traces(u, slot_text(row, Anum_job_unique_key));
	return u->traces.dead == 0 && u->traces.leaving == before.leaving &&
		   u->traces.reserved.job_id == before.reserved.job_id &&
		   u->traces.reserved.until == before.reserved.until;
}

/*
 * Inserts the row of a new holder, which is in a slot of store_slot(), and outdates a dead one.
 * Call unique_lock_traces() first. Returns false if the key has got a holder or other traces since
 * the lookup; no row is left behind then.
 */
bool
unique_insert(UniqueWork *u, TupleTableSlot *row)
{
	if (u->traces.dead != 0)
		(void) cancel_dead(u->dead, u->queue, u->dead_row);
	return store_insert_unique(u->lookup.job, INDEX_JOB_UNIQUE_KEY, row, may_stay, u);
}

/* Returns until when another job has reserved the key by the last lookup, or else DT_NOBEGIN. */
TimestampTz
unique_reserved_until(const UniqueWork *u, int64 job_id)
{
	const UniqueWindow *running = &u->traces.reserved;

	return running->job_id != 0 && running->job_id != job_id ? running->until : DT_NOBEGIN;
}

/*
 * Reserves a key for its holder, from now on, or from the end of the running reservation of another
 * job. This transaction has the key in the index, and has read its traces since.
 */
void
unique_reserve(UniqueWork *u, const text *key, int64 job_id, TimestampTz now, int64 length)
{
	const UniqueWindow *running = &u->traces.reserved;
	TimestampTz since = unique_reserved_until(u, job_id);
	TimestampTz until = timestamp_add(Max(since, now), length);

	if (running->job_id == job_id)
		until = Max(until, running->until);
	if (u->any_reserved)
		store_windows_delete(u->window, u->queue->id, key,
							 running->job_id == job_id ? 0 : running->job_id, true);
	store_window_insert(u->window, u->queue->id, key, job_id, since, until);
	tell_scheduler(TASK_DELETE_EXPIRED_UNIQUE_KEYS, until);
}
