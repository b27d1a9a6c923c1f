/*-------------------------------------------------------------------------
 *
 * unique_key.c
 *		Finding a unique key's owner, and transferring the key to another job.
 *
 * A unique index tracks the live job that owns each key. A new job can also conflict with three
 * things outside that index: a dead job that owns the key, a previous owner that is still running
 * (an "outgoing" job), or a reservation. A transaction can create such a conflict only if it has
 * inserted or deleted the key's index entry. To acquire a key, we therefore look up its conflicts,
 * insert the index entry, and then verify that the conflicts haven't changed.
 *
 * If the key is already taken, enqueue writes nothing and takes no locks. See keys.md in this
 * directory for the protocol and its rationale.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/cancel.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/unique_key.h"
#include "transaction/scheduler_request.h"

/* With fewer keys than this, it's not worth checking whether the queue has any conflicts at all. */
#define MIN_KEYS_FOR_PRECHECK 16

static int
compare_lock_order(const void *a, const void *b)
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
 * Sort jobs into the standard lock order: jobs without a unique key come first, by ID, followed by
 * the rest, by queue and key.
 */
void
sort_jobs_in_lock_order(JobToLock *jobs, int n)
{
	qsort(jobs, n, sizeof(JobToLock), compare_lock_order);
}

/*
 * Set up for unique key lookups in a queue; call unique_key_end() when done. If "wait" is false, we
 * never wait for concurrent transactions that are acquiring or releasing a key.
 */
void
unique_key_begin(UniqueKeyContext *ctx, QueueInfo *queue, StoreTable *job, bool wait)
{
	*ctx = (UniqueKeyContext) {.queue = queue, .wait = wait};
	store_unique_begin(&ctx->lookup, job);
	ctx->dead_letter = store_open(TABLE_DEAD_LETTER);
	ctx->unique_window = store_open(TABLE_UNIQUE_WINDOW);
	ctx->dead_row = store_create_slot(ctx->dead_letter);
	ctx->outgoing_row = store_create_slot(job);
	unique_key_prepare_lookups(ctx, 1);
}

void
unique_key_end(UniqueKeyContext *ctx)
{
	store_unique_end(&ctx->lookup);
	ExecDropSingleTupleTableSlot(ctx->outgoing_row);
	ExecDropSingleTupleTableSlot(ctx->dead_row);
	store_close(ctx->unique_window);
	store_close(ctx->dead_letter);
}

/*
 * Determine which kinds of conflicts currently exist, so that lookups can skip the indexes for the
 * other kinds. nkeys is the expected number of lookups.
 */
void
unique_key_prepare_lookups(UniqueKeyContext *ctx, int nkeys)
{
	int32 queue_id = nkeys < MIN_KEYS_FOR_PRECHECK ? 0 : ctx->queue->id;

	ctx->has_dead_jobs =
		store_unique_keys_may_exist(ctx->dead_letter, INDEX_DEAD_LETTER_KEY, queue_id);
	ctx->has_outgoing_jobs =
		store_unique_keys_may_exist(ctx->lookup.job_table, INDEX_JOB_OUTGOING, queue_id);
	ctx->has_reservations =
		store_unique_keys_may_exist(ctx->unique_window, INDEX_UNIQUE_WINDOW_PKEY, queue_id);
}

/*
 * Fill in ctx->conflicts for a key, and return true if there are any. Other transactions can add
 * conflicts until we hold the key's unique index entry. For a definitive result, acquire that entry
 * and then call unique_key_prepare_lookups() before calling this function.
 */
bool
unique_key_find_conflicts(UniqueKeyContext *ctx, const text *key)
{
	UniqueKeyConflicts *conflicts = &ctx->conflicts;
	int32 queue_id = ctx->queue->id;
	Snapshot snapshot;

	*conflicts = (UniqueKeyConflicts) {0};
	if (!ctx->has_dead_jobs && !ctx->has_outgoing_jobs && !ctx->has_reservations)
		return false;
	snapshot = store_get_snapshot();
	if (ctx->has_dead_jobs)
		conflicts->dead_job_id = store_unique_find_job(ctx->dead_letter, INDEX_DEAD_LETTER_KEY,
													   snapshot, queue_id, key, ctx->dead_row);
	if (conflicts->dead_job_id == ctx->redriven_job_id)
		conflicts->dead_job_id = 0;
	if (ctx->has_outgoing_jobs)
		conflicts->outgoing_job_id = store_unique_find_job(
			ctx->lookup.job_table, INDEX_JOB_OUTGOING, snapshot, queue_id, key, ctx->outgoing_row);
	if (ctx->has_reservations && ctx->redriven_job_id == 0)
		conflicts->reservation =
			store_unique_window_find(ctx->unique_window, snapshot, queue_id, key, clock_now());
	store_release_snapshot(snapshot);
	return conflicts->dead_job_id != 0 || conflicts->outgoing_job_id != 0 ||
		   conflicts->reservation.job_id != 0;
}

/*
 * Return a copy of the first key in [from, to] that is in use, or NULL if there is none. A key is
 * in use if a live job owns it, or if another transaction is inserting or deleting it.
 */
text *
unique_key_next_in_range(UniqueKeyContext *ctx, const text *from, const text *to)
{
	return store_unique_next_key(&ctx->lookup, ctx->queue->id, from, to);
}

/*
 * Return true if a key is neither in use nor reserved. Otherwise, set *owner_id to the job that
 * owns or has reserved it. If ctx->wait is false and the answer depends on an in-progress
 * transaction, return false and set *owner_id to 0.
 *
 * Also sets ctx->owner, and ctx->owner_name unless *owner_id is 0. If no live job owns the key,
 * sets ctx->conflicts too.
 */
bool
unique_key_is_free(UniqueKeyContext *ctx, const text *key, int64 *owner_id)
{
	UniqueKeyState state =
		store_unique_find(&ctx->lookup, ctx->queue->id, key, ctx->wait, &ctx->owner);
	text *group;

	if (state != UNIQUE_KEY_TAKEN)
		ctx->owner.job_id = 0;
	*owner_id = ctx->owner.job_id;
	ctx->owner_name = ctx->owner.name;
	if (state != UNIQUE_KEY_FREE)
		return false;
	(void) unique_key_find_conflicts(ctx, key);
	group = ctx->conflicts.dead_job_id != 0 ? slot_text(ctx->dead_row, Anum_dead_letter_group_key)
											: NULL;
	if (group && group_lease_is_blocked_by(ctx->queue, group, ctx->conflicts.dead_job_id))
	{
		text *name = slot_text(ctx->dead_row, Anum_dead_letter_name);

		*owner_id = ctx->conflicts.dead_job_id;
		ctx->owner_name = name ? text_to_cstring(name) : "";
		return false;
	}
	*owner_id = ctx->conflicts.reservation.job_id;
	ctx->owner_name = ctx->conflicts.reservation.name;
	return *owner_id == 0;
}

/* Lock the exact tuple version in the slot. Returns false on failure. */
static bool
lock_row(StoreTable *table, TupleTableSlot *row, bool wait)
{
	Snapshot snapshot = store_get_snapshot();
	ItemPointerData tid = row->tts_tid;
	TM_Result result = store_lock(table, &tid, snapshot, row, LockTupleNoKeyExclusive, wait);

	store_release_snapshot(snapshot);
	return result == TM_Ok;
}

/*
 * Lock the conflicting jobs found by the last lookup. There can be two: a dead job that owns the
 * key, and a previous owner that is still running. Returns false if either was concurrently
 * modified. If ctx->wait is false, also returns false rather than waiting for a lock.
 */
bool
unique_key_lock_conflicts(UniqueKeyContext *ctx)
{
	return (ctx->conflicts.dead_job_id == 0 ||
			lock_row(ctx->dead_letter, ctx->dead_row, ctx->wait)) &&
		   (ctx->conflicts.outgoing_job_id == 0 ||
			lock_row(ctx->lookup.job_table, ctx->outgoing_row, ctx->wait));
}

/*
 * Return true if the last lookup found a previous owner that is still active, and the key's new
 * owner must wait for it. group_key is the new owner's group key, or NULL.
 */
bool
unique_key_must_wait(const UniqueKeyContext *ctx, const text *group_key)
{
	return ctx->conflicts.outgoing_job_id != 0 &&
		   outgoing_job_blocks_successor(ctx->queue, ctx->outgoing_row, group_key);
}

/* store_insert_unique() callback: recheck for conflicts while the insert can still be undone. */
static bool
conflicts_unchanged(void *arg, TupleTableSlot *row)
{
	UniqueKeyContext *ctx = arg;
	UniqueKeyConflicts before = ctx->conflicts;

	unique_key_prepare_lookups(ctx, 1);
	(void) unique_key_find_conflicts(ctx, slot_text(row, Anum_job_unique_key));
	return ctx->conflicts.dead_job_id == 0 &&
		   ctx->conflicts.outgoing_job_id == before.outgoing_job_id &&
		   ctx->conflicts.reservation.job_id == before.reservation.job_id &&
		   ctx->conflicts.reservation.until == before.reservation.until;
}

/*
 * Insert a job as the key's new owner. If a dead job owned the key, mark that job as outdated.
 * "row" must come from store_insert_slot(), and the caller must have called
 * unique_key_lock_conflicts().
 *
 * If another job has taken the key since the lookup, or ctx->conflicts is out of date, returns
 * false without inserting the job.
 */
bool
unique_key_insert_owner(UniqueKeyContext *ctx, TupleTableSlot *row)
{
	if (ctx->conflicts.dead_job_id != 0)
		(void) cancel_dead_job(ctx->dead_letter, ctx->queue, ctx->dead_row);
	return store_insert_unique(ctx->lookup.job_table, INDEX_JOB_UNIQUE_KEY, row,
							   conflicts_unchanged, ctx);
}

/*
 * If the last lookup found that a job other than job_id has reserved the key, return the time when
 * that reservation ends. Otherwise return DT_NOBEGIN.
 */
TimestampTz
unique_key_reserved_until(const UniqueKeyContext *ctx, int64 job_id)
{
	const UniqueWindow *reservation = &ctx->conflicts.reservation;

	return reservation->job_id != 0 && reservation->job_id != job_id ? reservation->until
																	 : DT_NOBEGIN;
}

/*
 * Reserve a unique key for job_id, which owns it. If another job currently has the key reserved,
 * the new reservation starts when that one ends; otherwise it starts now. The caller must hold the
 * key's index entry, and must have looked up the conflicts after acquiring it.
 */
void
unique_key_reserve(UniqueKeyContext *ctx, const text *key, int64 job_id, const text *name,
				   TimestampTz now, int64 duration_usecs)
{
	const UniqueWindow *reservation = &ctx->conflicts.reservation;
	TimestampTz since = unique_key_reserved_until(ctx, job_id);
	TimestampTz until = timestamp_add(Max(since, now), duration_usecs);

	if (reservation->job_id == job_id)
		until = Max(until, reservation->until);
	if (ctx->has_reservations)
		store_unique_windows_delete(ctx->unique_window, ctx->queue->id, key,
									reservation->job_id == job_id ? 0 : reservation->job_id, true);
	store_unique_window_insert(ctx->unique_window, ctx->queue->id, key, job_id, name, since, until);
	scheduler_request_task(TASK_DELETE_EXPIRED_UNIQUE_KEYS, until);
}
