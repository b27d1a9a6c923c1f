/*-------------------------------------------------------------------------
 *
 * xact.c
 *		Records a transaction's shared memory changes, and applies them after commit or rollback.
 *
 * Before the commit, no other session can see the new rows. So a call only notes how the counters
 * change, which tickets it has made or taken, and whom to wake. src/hooks/commit.c has the notes
 * applied after the commit or the rollback. Nothing may allocate memory or fail then.
 *
 * Each note is tagged with its subtransaction. The latest subtransaction's notes are at the tail of
 * the list, so only the tail needs processing when it commits or aborts.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "shmem/claim_cursor.h"
#include "shmem/dead_alert.h"
#include "shmem/executor_slots.h"
#include "shmem/queue_flow.h"
#include "transaction/async_commit.h"
#include "transaction/noted_queue.h"
#include "transaction/queue_drop.h"
#include "transaction/tell_scheduler.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/*
 * Tickets of one lane and priority, by their sequence numbers. Tickets that the transaction has
 * made are announced at its commit, those that it has taken at its abort.
 */
typedef struct NotedRange
{
	SubTransactionId subid;
	QueueSlot *slot; /* NULL: the queue had none, but may have got one since */
	int32 queue_id;
	int16 lane;
	int16 priority;
	bool took;
	int n;
	int64 lo;
	int64 hi;
} NotedRange;

/* What the transaction has done with a job. */
typedef enum NotedAction
{
	JOB_CLAIMED,
	JOB_COMPLETED,
	JOB_RETURNED, /* see xact_returned() */
	JOB_CANCELLED /* see xact_cancelled() */
} NotedAction;

typedef struct NotedJob
{
	SubTransactionId subid;
	int32 queue_id; /* 0 if the action does not need it */
	int64 job_id;
	int64 token; /* of the lease that has ended; 0 for the other actions */
	NotedAction action;
} NotedJob;

NoteList xact_queues = {NULL, sizeof(NotedQueue), 0, 0};
static NoteList ranges = {NULL, sizeof(NotedRange), 0, 0};
static NoteList jobs = {NULL, sizeof(NotedJob), 0, 0};

/* The claims among the first ndelivered entries of jobs have been returned by a dequeue. */
static int ndelivered = 0;
static bool autocommitting = false; /* the commit has begun, outside a transaction block */

#define RANGE(i) (&((NotedRange *) ranges.items)[i])
#define JOB(i) (&((NotedJob *) jobs.items)[i])

/*
 * If one of the last SEARCH_BACK notes is about the same queue, it is changed instead of adding a
 * new one. Two ranges become one if the gap between them is at most RANGE_GAP.
 */
#define SEARCH_BACK 8
#define RANGE_GAP 1024

bool xact_used = false;
bool xact_closed = false;
bool xact_is_test = false;
static DbSlot *db = NULL;

static bool dequeued = false;         /* the transaction has taken a job */
static bool changed_limits = false;   /* see xact_changed_limits() */
static Oid register_ext = InvalidOid; /* set by xact_register_database() */

/*
 * The extension whose functions this transaction has called, and the subtransaction that has begun
 * to do so. If it is rolled back, nothing is left of these calls.
 */
static Oid used_ext = InvalidOid;
static SubTransactionId used_subid = InvalidSubTransactionId;

/* Returns the note of this subtransaction for a queue. Makes one if there is none. */
NotedQueue *
xact_note_queue(QueueInfo *queue)
{
	SubTransactionId subid = GetCurrentSubTransactionId();
	NotedQueue *p;

	Assert(xact_used);

	for (int i = xact_queues.n - 1; i >= 0 && i >= xact_queues.n - SEARCH_BACK; i--)
	{
		p = QUEUE(i);
		if (p->queue_id == queue->id && p->subid == subid && p->slot == queue->slot)
			return p;
	}
	p = note_list_add(&xact_queues);
	p->subid = subid;
	p->slot = queue->slot;
	p->queue_id = queue->id;
	p->notify = queue->notify;
	p->alert_dead = queue->alert_dead;
	p->alert_interval = queue->alert_dead_interval;
	p->due = DT_NOEND;
	return p;
}

/* Notes n tickets with sequence numbers from lo to hi, which were made or taken. */
static void
note_range(QueueInfo *queue, int lane, int priority, bool took, int64 lo, int64 hi, int n)
{
	SubTransactionId subid = GetCurrentSubTransactionId();
	NotedRange *p;

	Assert(xact_used);
	Assert(lo <= hi);

	for (int i = ranges.n - 1; i >= 0 && i >= ranges.n - SEARCH_BACK; i--)
	{
		p = RANGE(i);
		if (p->queue_id == queue->id && p->lane == lane && p->priority == priority &&
			p->took == took && p->subid == subid && lo <= p->hi + RANGE_GAP &&
			hi >= p->lo - RANGE_GAP)
		{
			p->lo = Min(p->lo, lo);
			p->hi = Max(p->hi, hi);
			p->n += n;
			return;
		}
	}
	p = note_list_add(&ranges);
	p->subid = subid;
	p->slot = queue->slot;
	p->queue_id = queue->id;
	p->lane = lane;
	p->priority = priority;
	p->took = took;
	p->lo = lo;
	p->hi = hi;
	p->n = n;
}

void
xact_check_open(void)
{
	if (xact_closed)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot modify jobs while the transaction is committing"),
				 errhint("If another library calls jobq during the commit, list it after jobq in "
						 "shared_preload_libraries.")));
}

/*
 * Notes which extension the transaction uses. Raises 55000 if it has used another one, which it has
 * dropped since. What it has noted then would be carried out for the new one, where ids of queues
 * and jobs come again.
 */
static void
use_extension(Oid ext_oid)
{
	if (OidIsValid(used_ext))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot use jobq after dropping and recreating it in a transaction "
							   "that already used it"),
						errhint("Commit the transaction before using the recreated extension.")));
	used_ext = ext_oid;
	used_subid = GetCurrentSubTransactionId();
}

/*
 * Begins a call. async_commit.c then knows that the WAL since the last call is from the user's own
 * statements. Raises the error of use_extension().
 */
void
xact_call_begin(DbSlot *call_db)
{
	Assert(IsTransactionState());

	if (used_ext != call_db->ext_oid)
		use_extension(call_db->ext_oid);
	async_commit_call_begin(!xact_used);
	xact_used = true;
	db = call_db;
}

/* Returns the slot of the database that the calls of this transaction have used. Cannot fail. */
DbSlot *
xact_db(void)
{
	return db;
}

/*
 * Returns true if this transaction has dropped the extension after it has used it. Then no rows can
 * follow from its notes.
 */
bool
xact_dropped_extension(void)
{
	return OidIsValid(used_ext) && !installation_exists(used_ext);
}

/*
 * Ends a call, with a CommandCounterIncrement. may_be_lost is true if a crash can undo the call
 * without harm, such as an extend or the dequeue of a first attempt. If a transaction does nothing
 * else, its commit does not wait for the disk.
 */
void
xact_call_end(bool may_be_lost)
{
	Assert(xact_used);

	async_commit_call_end(may_be_lost);
	CommandCounterIncrement();
}

/* Notes a change of a counter. */
void
xact_count(QueueInfo *queue, JobqCounter counter, int64 delta)
{
	NotedQueue *p = xact_note_queue(queue);

	p->counts[counter] += delta;
	if (counter == TOTAL_ENQUEUED)
		p->enqueued = true;
}

/* Notes that a job has used its third or a later attempt, for problems(). */
void
xact_repeated_failure(QueueInfo *queue, int64 job_id)
{
	xact_note_queue(queue)->retrying_job = job_id;
}

/* Counts the death of a job, and notes it for the log of the server. */
void
xact_died(QueueInfo *queue, int64 job_id)
{
	xact_count(queue, TOTAL_DEAD, 1);
	xact_note_queue(queue)->dead_job = job_id;
}

/* Adds n to slot->reserved, until the transaction ends. The queue must have a slot. */
void
xact_reserve_jobs(QueueInfo *queue, int n)
{
	xact_note_queue(queue)->reserved += n;
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->reserved += n;
	SpinLockRelease(&queue->slot->mutex);
}

/*
 * Returns how many jobs of a queue this transaction has made active, minus those that it has ended.
 * Sets *reserved to its share of slot->reserved.
 */
int64
xact_active(QueueInfo *queue, int64 *reserved)
{
	int64 active = 0;

	*reserved = 0;
	for (int i = 0; i < xact_queues.n; i++)
	{
		if (QUEUE(i)->queue_id != queue->id)
			continue;
		active += QUEUE(i)->counts[COUNT_ACTIVE];
		*reserved += QUEUE(i)->reserved;
	}
	return active;
}

/* Notes how long something took, for the queue's histogram. */
void
xact_time(QueueInfo *queue, JobqTime what, int64 usecs)
{
	NotedTimes **times = &xact_note_queue(queue)->times[what];

	if (*times == NULL)
	{
		*times = MemoryContextAlloc(TopTransactionContext, sizeof(NotedTimes));
		histogram_begin(*times);
	}
	histogram_add(*times, usecs);
}

/* Notes n new tickets in ready. Their sequence numbers are from lo to hi. */
void
xact_made_ready(QueueInfo *queue, int lane, int priority, int64 lo, int64 hi, int n)
{
	NotedQueue *p = xact_note_queue(queue);

	wake_count(p->made, lane, n);
	p->counts[COUNT_GROUPS_READY] += lane_has_groups(lane) ? n : 0;
	p->counts[COUNT_SUSPECTS] += lane_has_suspects(lane) ? n : 0;
	note_range(queue, lane, priority, false, lo, hi, n);
}

/* Has the commit wake all sessions that wait for jobs of the queue. */
void
xact_wake_all(QueueInfo *queue)
{
	NotedQueue *p = xact_note_queue(queue);

	for (int choice = 0; choice < NUM_GROUP_CHOICES; choice++)
		p->made[choice] = PG_INT32_MAX;
}

/* Allocates memory for the next note, so that noting a deleted ticket cannot fail. */
void
xact_reserve(void)
{
	note_list_reserve(&ranges);
	note_list_reserve(&xact_queues);
	note_list_reserve(&jobs);
}

/* Adds a note about a job. */
static inline void
note_job(int32 queue_id, NotedAction action, int64 job_id, int64 token)
{
	NotedJob *p = note_list_add(&jobs);

	p->subid = GetCurrentSubTransactionId();
	p->queue_id = queue_id;
	p->job_id = job_id;
	p->token = token;
	p->action = action;
}

/* Notes a ticket that the transaction has deleted from ready. A rollback announces it again. */
void
xact_took_ready(QueueInfo *queue, int lane, int priority, int64 seq)
{
	note_range(queue, lane, priority, true, seq, seq, 1);
	if (lane_has_groups(lane))
		xact_count(queue, COUNT_GROUPS_READY, -1);
	if (lane_has_suspects(lane))
		xact_count(queue, COUNT_SUSPECTS, -1);
}

/*
 * Records that this transaction has claimed a job. A commit resets the job's rollback count. A
 * rollback increments it, but only after xact_delivered(), and never in a test transaction.
 */
void
xact_claimed(QueueInfo *queue, int64 job_id)
{
	if (likely(!xact_is_test))
		note_job(queue->id, JOB_CLAIMED, job_id, 0);
	dequeued = true;
}

/*
 * Records that a dequeue is returning the jobs that it claimed. Until then no worker has seen them,
 * so they cannot be the cause of a rollback. An executor never calls this, because it commits its
 * claim before running a handler.
 */
void
xact_delivered(void)
{
	CHECK_FOR_INTERRUPTS(); /* a pending cancellation would discard the result */
	ndelivered = jobs.n;
}

/* Notes a new ticket in delayed, so that the scheduler looks for it when it is due. */
void
xact_made_delayed(QueueInfo *queue, TimestampTz visible_at)
{
	NotedQueue *p = xact_note_queue(queue);

	p->due = Min(p->due, visible_at);
}

/*
 * Notes that the job was completed with this token. A worker that has lost the answer and completes
 * the job again then learns that it was done.
 */
void
xact_done(QueueInfo *queue, int64 job_id, int64 token)
{
	note_job(queue->id, JOB_COMPLETED, job_id, token);
}

/* Notes that the lease of a job has ended because the job failed, was released or cancelled. */
void
xact_returned(int64 job_id, int64 token)
{
	note_job(0, JOB_RETURNED, job_id, token);
}

/* Notes that cancel() was called for an active job. The commit interrupts its handler. */
void
xact_cancelled(int64 job_id)
{
	note_job(0, JOB_CANCELLED, job_id, 0);
}

/* Returns true if this transaction has noted this action. */
static bool
has_noted(NotedAction action, int64 job_id, int64 token)
{
	for (int i = jobs.n - 1; i >= 0; i--)
		if (JOB(i)->job_id == job_id && JOB(i)->action == action && JOB(i)->token == token)
			return true;
	return false;
}

/* Returns true if this transaction has completed the job with this token. */
bool
xact_done_here(int64 job_id, int64 token)
{
	return has_noted(JOB_COMPLETED, job_id, token);
}

/* Returns true if this transaction has ended the lease of the job, in whatever way. */
bool
xact_ended_here(int64 job_id, int64 token)
{
	return has_noted(JOB_COMPLETED, job_id, token) || has_noted(JOB_RETURNED, job_id, token);
}

/* Returns true if this transaction has called cancel() for the active job. */
bool
xact_cancelled_here(int64 job_id)
{
	return has_noted(JOB_CANCELLED, job_id, 0);
}

/* Notes that the transaction has created a queue. A rollback frees its slot. */
void
xact_created_queue(QueueInfo *queue)
{
	xact_note_queue(queue)->created = true;
}

/* Notes that the transaction has dropped a queue. The commit frees its slot. */
void
xact_dropped_queue(QueueInfo *queue)
{
	xact_note_queue(queue)->dropped = true;
}

/* Has the commit ask the launcher for a scheduler of this database. */
void
xact_register_database(Oid ext_oid)
{
	xact_used = true;
	register_ext = ext_oid;
	db = shmem_db(MyDatabaseId, ext_oid);
}

/*
 * Applies a note to the slot of its queue. seen is true if the snapshot of the last recount shows
 * this transaction. Returns true if the scheduler has something to do.
 */
static bool
apply_queue(NotedQueue *p, bool seen)
{
	QueueSlot *slot = p->slot;
	bool wake_scheduler = false;
	bool due_earlier = false;

	Assert(LWLockHeldByMe(&db->count_lock));

	if (slot == NULL)
	{
		/* The due time cannot be announced to the scheduler, so it must search the queue for it. */
		if (TIMESTAMP_IS_NOEND(p->due) || db->queues_overflowed)
			return false;
		db->queues_overflowed = true;
		return true;
	}
	SpinLockAcquire(&slot->mutex);
	if (slot->queue_id == p->queue_id && slot->db_oid == MyDatabaseId)
	{
		/* The recount has set the gauges, and they already contain the changes that it has seen. */
		bool counted = seen && slot->counted_by == db->recount_id;
		TimestampTz now = jobq_test ? clock_now() : GetCurrentTransactionStopTimestamp();

		queue_flow_note(slot, now);
		if (p->retrying_job != 0)
		{
			slot->last_repeated_failure = now;
			slot->retrying_job = p->retrying_job;
		}
		if (p->dead_job != 0)
		{
			if (slot->unlogged_deaths == 0)
				tell_scheduler(TASK_LOG_DEATHS, DT_NOBEGIN);
			slot->unlogged_deaths += p->counts[TOTAL_DEAD];
			slot->dead_job = p->dead_job;
		}
		for (int i = counted ? NUM_GAUGES : 0; i < NUM_COUNTERS; i++)
			slot->counts[i] += p->counts[i];
		for (int i = 0; i < NUM_TIMES; i++)
			if (p->times[i])
				histogram_apply(&slot->times[i], p->times[i]);
		slot->reserved -= p->reserved;
		p->reserved = 0;
		if (db->recounting && !seen)
			for (int i = 0; i < NUM_GAUGES; i++)
				slot->recount[i] += p->counts[i];
		if (p->due < slot->delayed_low)
			slot->delayed_low = p->due;
		if (p->due < slot->next_due)
		{
			slot->next_due = p->due;
			wake_scheduler = due_earlier = true;
		}
		else if (TIMESTAMP_IS_NOBEGIN(slot->next_due) && !TIMESTAMP_IS_NOEND(p->due))
			wake_scheduler = true; /* The scheduler has not looked yet. */
		if (p->notify && p->made[GROUPS_ALL] > 0 && !slot->notify_wanted)
		{
			slot->notify_wanted = true;
			tell_scheduler(TASK_NOTIFY_LISTENERS, DT_NOBEGIN);
		}
		if (p->alert_dead > 0 && dead_alert_check(slot, p->alert_dead, p->alert_interval,
												  p->counts[TOTAL_DEAD], clock_now()))
			tell_scheduler(TASK_RAISE_DEAD_ALERTS, DT_NOBEGIN);
	}
	SpinLockRelease(&slot->mutex);
	/* Only a scheduler advances next_due. Without one, any new ticket may be the next. */
	if (due_earlier || (!TIMESTAMP_IS_NOEND(p->due) && db->scheduler_latch == NULL))
		queue_waits_reset_timers(&slot->waits);
	return wake_scheduler;
}

/*
 * Announces tickets to the claim cursor. If they were taken and have come back, also wakes
 * sessions. For new tickets, apply_all() does this later.
 */
static void
announce_range(NotedRange *p)
{
	QueueSlot *slot = p->slot ? p->slot : shmem_queue_find(MyDatabaseId, used_ext, p->queue_id);
	TicketCounts back = {0};

	if (slot && slot->queue_id == p->queue_id && slot->db_oid == MyDatabaseId)
	{
		claim_cursor_announce(slot, p->lane, p->priority, p->lo, p->hi);
		if (p->took)
		{
			wake_count(back, p->lane, p->n);
			wake_waiters(db, slot, back);
		}
	}
}

/* Applies the counters and due times. Returns true if the scheduler has something to do. */
static bool
apply_queues(FullTransactionId xid)
{
	bool wake = false;
	bool seen;

	/* A shared lock is enough, as commits disturb only the beginning and the end of a recount. */
	LWLockAcquire(&db->count_lock, LW_SHARED);
	seen = shmem_recount_sees(db, xid);
	for (int i = 0; i < xact_queues.n; i++)
		wake |= apply_queue(QUEUE(i), seen);
	LWLockRelease(&db->count_lock);

	SpinLockAcquire(&db->mutex);
	/* A claim that finds nothing leaves a note, too, but it writes no row. */
	if (FullTransactionIdIsValid(xid) && (xact_queues.n > 0 || ranges.n > 0))
		db->activity++;
	wake |= tell_scheduler_committed(db);
	SpinLockRelease(&db->mutex);
	return wake;
}

/* Frees what a dropped queue has in shared memory, and its places in a limit that it shares. */
static void
free_dropped_queue(const NotedQueue *p)
{
	if (p->slot && p->slot->limit_group != 0)
		wake_limited(db, p->slot, PG_INT32_MAX);
	shmem_queue_free(MyDatabaseId, p->queue_id);
	executor_slot_cancel_queue(MyDatabaseId, p->queue_id);
}

/* Applies the notes, in this order: counters, completed jobs, tickets, wake-ups. */
static void
apply_all(void)
{
	bool wake;

	for (int i = 0; i < xact_queues.n; i++)
	{
		NotedQueue *p = QUEUE(i);

		/* A slot that the queue has got since the note may have counted its jobs already. */
		if (unlikely(p->slot == NULL))
			p->slot = shmem_queue_find(MyDatabaseId, used_ext, p->queue_id);
		if (p->dropped)
			free_dropped_queue(p);
	}
	wake = apply_queues(GetTopFullTransactionIdIfAny());
	/*
	 * This comes before the tickets are announced. A claim skips jobs with too many rolled back
	 * claims, and looks at them again only after an announcement.
	 */
	for (int i = 0; i < jobs.n; i++)
	{
		NotedJob *p = JOB(i);

		if (p->action == JOB_COMPLETED)
			shmem_done_remember(MyDatabaseId, p->queue_id, p->job_id, p->token);
		else if (p->action == JOB_CLAIMED && pg_atomic_read_u32(&jobq_shared->nrollbacks) > 0)
			shmem_rollback_clear(MyDatabaseId, p->job_id, PG_INT32_MAX);
		else if (p->action == JOB_CANCELLED)
			executor_slot_cancel(MyDatabaseId, p->job_id);
	}
	for (int i = 0; i < ranges.n; i++)
		if (!RANGE(i)->took)
			announce_range(RANGE(i));
	for (int i = 0; i < xact_queues.n; i++)
		if (QUEUE(i)->slot && QUEUE(i)->slot->limited && QUEUE(i)->counts[COUNT_ACTIVE] < 0)
			wake_limited(db, QUEUE(i)->slot, -QUEUE(i)->counts[COUNT_ACTIVE]);
	for (int i = 0; i < xact_queues.n; i++)
		if (QUEUE(i)->made[GROUPS_ALL] > 0 && QUEUE(i)->slot)
			wake_waiters(db, QUEUE(i)->slot, QUEUE(i)->made);
	if (OidIsValid(register_ext))
	{
		/* The extension is new, or the database was adopted. Earlier failures do not count. */
		TimestampTz now = clock_now();

		SpinLockAcquire(&db->mutex);
		db->failures = 0;
		db->adopted_at = now;
		SpinLockRelease(&db->mutex);
	}
	if (wake || OidIsValid(register_ext))
		shmem_wake_scheduler(db);
}

/*
 * After a rollback, for the notes from these positions on: announces the tickets that were taken,
 * and counts the rollback against the jobs that were delivered.
 */
static void
undo_claims(int first_range, int first_job)
{
	Assert(ndelivered <= jobs.n);

	for (int i = first_range; i < ranges.n; i++)
		if (RANGE(i)->took)
			announce_range(RANGE(i));
	/* When the scheduler finds the first job of a group's lease, it must find the others, too. */
	for (int i = ndelivered - 1; i >= first_job; i--)
		if (JOB(i)->action == JOB_CLAIMED)
			shmem_rollback_add(MyDatabaseId, JOB(i)->queue_id, JOB(i)->job_id, db);
	ndelivered = Min(ndelivered, first_job);
}

/* Subtracts what this transaction still has reserved of a limit, and wakes sessions for it. */
static void
return_reserved(NotedQueue *p)
{
	QueueSlot *slot = p->slot;

	SpinLockAcquire(&slot->mutex);
	if (slot->queue_id == p->queue_id && slot->db_oid == MyDatabaseId)
		slot->reserved -= p->reserved;
	SpinLockRelease(&slot->mutex);
	if (slot->limited)
		wake_limited(db, slot, p->reserved);
	p->reserved = 0;
}

/* For the notes from this position on: subtracts what the transaction has added to the slots. */
static void
leave_slots(int first)
{
	queue_drop_end(db, first);
	for (int i = first; i < xact_queues.n; i++)
		if (QUEUE(i)->reserved != 0)
			return_reserved(QUEUE(i));
}

/* After a rollback, for the notes from this position on: frees the slots of new queues. */
static void
undo_creations(int first)
{
	for (int i = first; i < xact_queues.n; i++)
		if (QUEUE(i)->created)
			shmem_queue_free(MyDatabaseId, QUEUE(i)->queue_id);
}

/* Forgets all notes, because the transaction is over. */
static void
forget_all(void)
{
	leave_slots(0);
	note_list_empty(&xact_queues);
	note_list_empty(&ranges);
	note_list_empty(&jobs);
	xact_used = false;
	used_ext = InvalidOid;
	tell_scheduler_forget();
	ndelivered = 0;
	dequeued = changed_limits = autocommitting = false;
	register_ext = InvalidOid;
}

/*
 * Raises 0A000 if the transaction cannot be prepared:
 * - after a dequeue, because its leases could expire before COMMIT PREPARED
 * - after drop_queue(), because commits into the queue wait only until PREPARE TRANSACTION
 * - after a change of a schedule, because no process would wake the scheduler
 * - after drain_worker() or undrain_worker(), because no process would inform the other sessions
 * - after xact_changed_limits(), because running claims would not learn of the change
 */
void
xact_check_prepare(void)
{
	if (dequeued)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has dequeued jobs"),
						errhint("Dequeue jobs in a separate transaction.")));
	if (queue_drop_is_here(0))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has dropped a queue")));
	if (tell_scheduler_has(TASK_FIRE_SCHEDULES))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has changed a schedule")));
	if (wake_has_drain())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has drained a worker")));
	if (changed_limits)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has changed a queue"),
						errhint("Use a regular COMMIT for changes to queue settings, pauses, and "
								"cool-downs.")));
}

/* Notes that the transaction has changed what the claims of an existing queue may take. */
void
xact_changed_limits(void)
{
	changed_limits = true;
}

/*
 * After PREPARE TRANSACTION: forgets the notes. The server calls no extension at COMMIT PREPARED.
 * Instead, the scheduler searches for work until no prepared transaction is left, and then counts
 * the jobs.
 */
void
xact_prepared(void)
{
	Assert(!dequeued);

	SpinLockAcquire(&db->mutex);
	db->activity++;
	SpinLockRelease(&db->mutex);
	shmem_tell_scheduler(db, TASK_RECOUNT_JOBS, DT_NOBEGIN);
	forget_all();
}

/* Called when the commit begins, after deferred triggers and before jobq's deferred writes. */
void
xact_committing(void)
{
	autocommitting = !IsTransactionBlock();
}

/* After a commit: applies the notes to shared memory, and forgets them. Cannot fail. */
void
xact_committed(void)
{
	Assert(!IsTransactionState());

	apply_all();
	forget_all();
}

/* After a rollback: makes available again what the transaction had taken. Cannot fail. */
void
xact_aborted(void)
{
	/*
	 * A dequeue defers some group writes until commit. If they fail in autocommit mode, the client
	 * gets an error instead of the jobs. Claims still count if the statement went on to finish a
	 * job, because then the statement itself was the worker.
	 */
	if (autocommitting && ndelivered == jobs.n)
		while (ndelivered > 0 && JOB(ndelivered - 1)->action == JOB_CLAIMED)
			ndelivered--;
	if (db)
		undo_claims(0, 0);
	leave_slots(0);
	undo_creations(0);
	/* A dropped extension may be back now, and the new one has cleared the times in its slot. */
	if (OidIsValid(register_ext) && db)
		shmem_wake_scheduler(db);
	forget_all();
}

/*
 * Ends a subtransaction. After a commit, its notes belong to the parent. After a rollback, does the
 * same as xact_aborted() for them. Cannot fail.
 */
void
xact_end_subxact(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	int nqueues = xact_queues.n;
	int nranges = ranges.n;
	int njobs = jobs.n;

	if (!committed)
	{
		while (nqueues > 0 && QUEUE(nqueues - 1)->subid == subid)
			nqueues--;
		while (nranges > 0 && RANGE(nranges - 1)->subid == subid)
			nranges--;
		while (njobs > 0 && JOB(njobs - 1)->subid == subid)
			njobs--;
		undo_claims(nranges, njobs);
		leave_slots(nqueues);
		undo_creations(nqueues);
	}
	if (used_subid == subid)
	{
		used_subid = parent;
		used_ext = committed ? used_ext : InvalidOid;
	}
	note_list_end_subxact(&xact_queues, subid, parent, committed);
	note_list_end_subxact(&ranges, subid, parent, committed);
	note_list_end_subxact(&jobs, subid, parent, committed);
}
