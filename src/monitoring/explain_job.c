/*-------------------------------------------------------------------------
 *
 * explain_job.c
 *		jobq.explain_job(): why a job is not running, or which worker runs it.
 *
 * The answer has a row for each sentence. Each of the functions below adds the sentences about one
 * subject, if they apply to the job. Each reason that can keep a job waiting needs a call in
 * say_obstacles().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "base/utf8.h"
#include "cache/handler_cache.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/attempts.h"
#include "jobs/groups/group_settings.h"
#include "jobs/leaving.h"
#include "jobs/workflows/signal.h"
#include "monitoring/explain_code.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/explain_holders.h"
#include "monitoring/explain_locks.h"
#include "monitoring/explain_queue.h"
#include "monitoring/job_info.h"
#include "monitoring/reason.h"
#include "shmem/claim_cursor.h"
#include "shmem/group_joins.h"
#include "store/store_group_use.h"

PG_FUNCTION_INFO_V1(jobq_explain_job);

#define ERROR_CHARS 200    /* characters of an error or a reason that the answer contains */
#define COUNTED_GROUPS 100 /* how many groups before the job's group are counted */
#define BACKLOG_WALK 10000 /* index entries that are read to find the previous job of a group */

typedef struct Explain
{
	DbSlot *db;
	JobInfo *job;
	Snapshot snapshot;
	TimestampTz now;
	const char *group_key; /* NULL: the job has no group */
	bool reads_queue;      /* the current user may read all jobs of the queue, not only its own */
	ReasonList list;
} Explain;

/* What keeps the group of a job waiting. At most one of leased, ready and delayed is true. */
typedef struct GroupInfo
{
	int64 id;
	int64 previous; /* id of the last unfinished job before this one; 0: none */
	bool leased;
	Lease lease;
	int64 dead_job; /* id of the dead job that blocks the group; 0: none */
	bool ready;
	Ticket ticket; /* if ready or delayed */
	bool delayed;
	bool paused;
	int64 running; /* leases of a parallel group that has no room for more; else 0 */
} GroupInfo;

/* Adds a sentence of a kind to the answer. */
#define say(e, kind, ...) reason_add(&(e)->list, kind, __VA_ARGS__)

static const char *
column_time(const Explain *e, int column)
{
	return reason_time(DatumGetTimestampTz(e->job->values[column]));
}

static int32
column_int(const Explain *e, int column)
{
	return DatumGetInt32(e->job->values[column]);
}

static const char *
worker_text(const text *worker)
{
	return worker ? psprintf("worker \"%s\"", text_to_cstring(worker)) : "an unnamed worker";
}

static bool
is_waiting(const Explain *e)
{
	return e->job->location <= JOB_IN_PENDING;
}

static bool
is_ready(const Explain *e)
{
	return e->job->location <= JOB_JOINS && e->job->row.not_before == 0;
}

/* Explains how a job has ended. */
static void
say_outcome(Explain *e)
{
	const JobInfo *job = e->job;
	int32 attempt = column_int(e, JOB_ATTEMPT);
	int32 max_attempts = column_int(e, JOB_MAX_ATTEMPTS);

	switch (job->outcome)
	{
		case OUTCOME_COMPLETED:
			if (job->nulls[JOB_ATTEMPT])
				say(e, "state", "The job completed at %s.", column_time(e, JOB_FINISHED));
			else
				say(e, "state", "The job completed at %s on attempt %d of %d.",
					column_time(e, JOB_FINISHED), attempt, max_attempts);
			break;
		case OUTCOME_CANCELLED:
			say(e, "state", "The job was cancelled at %s.", column_time(e, JOB_FINISHED));
			break;
		case OUTCOME_EXPIRED:
			say(e, "state",
				"The job expired at %s because it was still waiting when its TTL ran out.",
				column_time(e, JOB_FINISHED));
			break;
		case OUTCOME_DEAD:
			say(e, "state", "The job failed permanently at %s on attempt %d of %d (reason: %s).",
				column_time(e, JOB_FINISHED), attempt, max_attempts, job->reason);
			break;
		case OUTCOME_DELETED:
		case OUTCOME_NONE:
			break; /* such a job has no row, so job_info_find() does not return it */
	}
}

static void
say_delayed(Explain *e, TimestampTz due)
{
	say(e, "state",
		due > e->now ? "The job is delayed until %s."
					 : "The job was due at %s but has not been marked ready yet.",
		reason_time(due));
}

/* Explains the state of the job. g is NULL if the ticket of a group does not matter for it. */
static void
say_state(Explain *e, const GroupInfo *g)
{
	const JobInfo *job = e->job;
	int32 attempt = column_int(e, JOB_ATTEMPT);
	int32 max_attempts = column_int(e, JOB_MAX_ATTEMPTS);

	if (job->suspended && job->location != JOB_IN_PENDING)
	{
		say(e, "state", "The job is suspended.");
		return;
	}
	switch (job->location)
	{
		case JOB_IN_READY:
			say(e, "state", "The job is ready and waiting for a worker.");
			break;
		case JOB_IN_BACKLOG:
			if (!is_ready(e))
				say_delayed(e, job->row.not_before);
			else if (g && g->previous == 0 && g->ready)
				say(e, "state", "The job is ready and waiting for a worker.");
			else
				say(e, "state", "The job is ready and waiting for its turn in group \"%s\".",
					e->group_key);
			break;
		case JOB_JOINS:
			say(e, "state",
				"The job is ready. It will join group \"%s\" when this transaction commits.",
				e->group_key);
			break;
		case JOB_IN_DELAYED:
			say_delayed(e, job->ticket.visible_at);
			break;
		case JOB_IN_PENDING:
			explain_dependencies(&e->list, job, e->snapshot);
			break;
		case JOB_IN_LEASE:
			say(e, "state", "The job is active: %s claimed it at %s for attempt %d of %d.",
				worker_text(job->lease.worker), reason_time(job->lease.started), attempt,
				max_attempts);
			break;
		case JOB_IS_LOST:
			say(e, "damaged",
				"The job cannot run because its queue entry is missing. Run SELECT * FROM"
				" jobq.verify() to check for corruption.");
			break;
		case JOB_HAS_ENDED:
			say_outcome(e);
			break;
	}
}

/*
 * If the last worker has released the job and given a reason, reports it and returns true. Each
 * later step of the job gives it a ticket with another time.
 */
static bool
say_returned(Explain *e)
{
	const JobInfo *job = e->job;
	TimestampTz since = job->location == JOB_IN_BACKLOG   ? Max(job->row.since, job->row.not_before)
						: job->location == JOB_IN_DELAYED ? job->ticket.visible_at
														  : job->ticket.since;
	text *returned = is_waiting(e) ? slot_text(job->slot, Anum_job_returned) : NULL;
	char *why;

	if (returned == NULL || DatumGetTimestampTz(slot_value(job->slot, Anum_job_run_at)) != since)
		return false;
	why = text_to_cstring(returned);
	say(e, "returned", "It was released by %.*s", utf8_clip_chars(why, ERROR_CHARS), why);
	return true;
}

/* Adds details of the state: the lease, earlier attempts, and what happens next. */
static void
say_details(Explain *e)
{
	const JobInfo *job = e->job;
	const char *error = job_info_string(job, JOB_LAST_ERROR);
	bool returned = say_returned(e);

	if (job->location == JOB_IN_LEASE)
		say(e, "lease",
			job->lease.lease_until >= e->now
				? "Its lease expires at %s."
				: "Its lease expired at %s. The job will be reclaimed unless the worker"
				  " finishes it first.",
			reason_time(job->lease.lease_until));
	else if (job->location == JOB_IN_DELAYED && column_int(e, JOB_ATTEMPT) == 0 && !returned &&
			 !job->suspended)
		say(e, "attempts", "It has not started yet.");
	else if (is_waiting(e) && column_int(e, JOB_ATTEMPT) > 0)
		say(e, "attempts", "It has used %d of %d attempt%s.", column_int(e, JOB_ATTEMPT),
			column_int(e, JOB_MAX_ATTEMPTS), column_int(e, JOB_MAX_ATTEMPTS) == 1 ? "" : "s");
	if (job->location == JOB_IN_LEASE &&
		leaving_is_cancelled(&job->lease, job->position, job->slot))
		say(e, "cancel_requested",
			"The job will be cancelled when this attempt ends, unless the worker completes it.");
	else if (DatumGetBool(job->values[JOB_OUTDATED]))
		say(e, "outdated",
			job->location == JOB_IN_LEASE
				? "The job was replaced by a newer one and will not be retried."
				: "The job is outdated. To retry it anyway, pass its ID to redrive().");
	if (error && job->outcome != OUTCOME_COMPLETED)
		say(e, "last_error", "Last error: %.*s", utf8_clip_chars(error, ERROR_CHARS), error);
	if (job->outcome == OUTCOME_DEAD && !DatumGetBool(job->values[JOB_OUTDATED]))
	{
		say(e, "dead", "Call redrive() to run the job again.");
		if (job->queue)
			reason_fix(&e->list, "redrive",
					   reason_arguments("{\"queue\": %s, \"job_ids\": [" INT64_FORMAT "]}",
										reason_quote(job->queue->name), job->id));
	}
	if (job->location == JOB_IN_PENDING && !job->nulls[JOB_RUN_AT] &&
		DatumGetTimestampTz(job->values[JOB_RUN_AT]) > e->now)
		say(e, "run_at", "This job will not start before %s.", column_time(e, JOB_RUN_AT));
	if ((job->location == JOB_IN_DELAYED || job->location == JOB_IN_PENDING) && e->group_key)
		say(e, "group_joins", "This job will join group \"%s\" when it becomes ready.",
			e->group_key);
}

/* Reports the crashes of a job that has not ended, and which worker can take it because of them. */
static void
say_crashes(Explain *e)
{
	int crashes = column_int(e, JOB_CRASHES);
	const char *count =
		crashes == 1 ? "a worker crash" : psprintf("%d consecutive worker crashes", crashes);

	if (crashes == 0 || e->job->location == JOB_HAS_ENDED)
		return;
	if (e->job->queue && attempts_count_crashes(e->job->queue, e->job->slot))
		say(e, "crashes", "It has been interrupted by %s.", count);
	else
		say(e, "crashes",
			"It has been interrupted by %s. Crashes do not use up attempts, but %d in a row will"
			" mark the job dead.",
			count, JOBQ_MAX_CRASHES);
	if (crashes < JOBQ_SUSPECT_CRASHES || !is_waiting(e))
		return;
	if (crashes >= JOBQ_ALONE_CRASHES)
		say(e, "suspect",
			"It is a suspected poison job, so it can only run on a worker that has no"
			" other suspects.");
	else
		say(e, "suspect",
			"It is a suspected poison job, so it may wait longer for a worker. Each worker runs"
			" at most %d suspects at once, or a single suspect with %d or more crashes.",
			JOBQ_MAX_SUSPECTS, JOBQ_ALONE_CRASHES);
}

/* Explains for which signals a job waits. */
static void
say_signals(Explain *e)
{
	SignalWait wait;

	if (!is_waiting(e) || !signal_current_wait(e->snapshot, e->job->id, &wait))
		return;
	for (int i = 0; i < wait.nnames; i++)
	{
		char *shown = TextDatumGetCString(wait.names[i]);
		TimestampTz until = wait.until;

		if (until <= e->now)
		{
			say(e, "signal", "It timed out waiting for signal \"%s\" at %s.", shown,
				reason_time(until));
			continue;
		}
		if (until == JOBQ_NO_TIMEOUT)
			say(e, "signal", "It is waiting for signal \"%s\".", shown);
		else
			say(e, "signal", "It is waiting for signal \"%s\" until %s.", shown,
				reason_time(until));
		reason_fix(&e->list, "signal",
				   reason_arguments("{\"job_id\": " INT64_FORMAT ", \"name\": %s}", e->job->id,
									reason_quote(shown)));
	}
}

/* Adds the time to live and the unique key of a waiting job. */
static void
say_expiry_and_key(Explain *e)
{
	const char *unique_key = job_info_string(e->job, JOB_UNIQUE_KEY);

	if (!is_waiting(e))
		return;
	if (!e->job->nulls[JOB_EXPIRES])
		say(e, "expires",
			DatumGetTimestampTz(e->job->values[JOB_EXPIRES]) > e->now
				? "This job will expire at %s if it is still waiting."
				: "This job's TTL ran out at %s. The scheduler will mark it expired.",
			column_time(e, JOB_EXPIRES));
	if (unique_key)
		say(e, "unique_key", "Its unique key is \"%s\".", unique_key);
}

/*
 * Returns the job before this one in the backlog of its group. Returns 0 if there is none, or if it
 * is not among the last BACKLOG_WALK index entries before this job.
 */
static int64
previous_in_backlog(Explain *e, const GroupInfo *g)
{
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	ScanKeyData keys[2];
	StoreWalk walk;
	bool visible = false;
	int64 previous = 0;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(g->id));
	ScanKeyInit(&keys[1], 2, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(e->job->row.group_seq));
	store_walk_begin(&walk, backlog, INDEX_GROUP_BACKLOG_ORDER, e->snapshot, keys, 2);
	while (!visible && walk.walked < BACKLOG_WALK && store_walk_back(&walk, &visible))
		if (visible)
			previous = DatumGetInt64(slot_value(walk.slot, Anum_group_backlog_job_id));
	store_walk_end(&walk);
	store_close(backlog);
	return previous;
}

/* Returns the last unfinished job among the first n jobs of a lease, or 0 if there is none. */
static int64
previous_in_lease(Explain *e, const Lease *lease, int n)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_read_slot(job);
	int64 previous = 0;

	while (previous == 0 && n-- > 0)
	{
		if (store_lease_job(job, e->snapshot, lease, n, slot))
			previous = lease->job_ids[n];
	}
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return previous;
}

/* Finds out whether a group has a ticket, is leased or is blocked. */
static void
find_group_ticket(Explain *e, GroupInfo *g)
{
	StoreTable *ready = store_open_read(TABLE_READY);
	StoreTable *delayed = store_open_read(TABLE_DELAYED);
	StoreTable *blocked = store_open_read(TABLE_BLOCKED_GROUP);
	StoreTable *lease = store_open_read(TABLE_LEASE);
	BlockedGroup row;

	if (e->job->location == JOB_IN_LEASE)
	{
		g->leased = true;
		g->lease = e->job->lease;
	}
	else if (store_ticket_of_group(TABLE_READY, ready, e->snapshot, g->id, &g->ticket))
		g->ready = true;
	else if (store_ticket_of_group(TABLE_DELAYED, delayed, e->snapshot, g->id, &g->ticket))
		g->delayed = true;
	else if (store_blocked_group_find(blocked, e->snapshot, g->id, &row))
	{
		g->paused = !row.blocked;
		g->dead_job = row.blocked ? row.dead_job : 0;
	}
	else if (queue_is_parallel(e->job->queue))
	{
		StoreTable *t = store_open_read(TABLE_GROUP_USE);
		GroupUse use;

		(void) store_group_use_find(t, e->snapshot, g->id, &use);
		g->running = use.started - use.ended;
		store_close(t);
	}
	else
		g->leased = store_lease_of_group(lease, e->snapshot, g->id, &g->lease);
	store_close(lease);
	store_close(blocked);
	store_close(delayed);
	store_close(ready);
}

/*
 * Fills *g with the state of the job's group. Returns false if the job has no group, or if the
 * group does not matter for the job in its state.
 */
static bool
find_group(Explain *e, GroupInfo *g)
{
	const JobInfo *job = e->job;

	memset(g, 0, sizeof(*g));
	if (e->group_key == NULL || job->queue == NULL)
		return false;
	if (job->location == JOB_IN_BACKLOG)
		g->id = job->row.group_id;
	else if (job->location == JOB_IN_LEASE)
		g->id = job->lease.group_id;
	else if (job->outcome == OUTCOME_DEAD)
	{
		StoreTable *job_group = store_open_read(TABLE_JOB_GROUP);
		ItemPointerData tid;

		if (!store_group_find(job_group, e->snapshot, job->queue->id,
							  DatumGetTextPP(job->values[JOB_GROUP_KEY]), &g->id, &tid))
			g->id = 0;
		store_close(job_group);
	}
	if (g->id == 0)
		return false;
	find_group_ticket(e, g);
	if (job->location == JOB_IN_BACKLOG)
	{
		g->previous = previous_in_backlog(e, g);
		if (g->previous == 0 && g->leased)
			g->previous = previous_in_lease(e, &g->lease, g->lease.njobs);
	}
	else if (job->location == JOB_IN_LEASE)
		g->previous = previous_in_lease(e, &g->lease, job->position);
	if (job->queue->group_settings)
	{
		StoreTable *setting = store_open_read(TABLE_GROUP_SETTING);
		TupleTableSlot *slot;

		if (store_group_setting(setting, e->snapshot, job->queue->id,
								DatumGetTextPP(job->values[JOB_GROUP_KEY]), &slot))
		{
			g->paused |= DatumGetBool(slot_value(slot, Anum_group_setting_paused));
			ExecDropSingleTupleTableSlot(slot);
		}
		store_close(setting);
	}
	return true;
}

/*
 * Returns how many tickets of the same lane and priority come before the ticket of a group. Stops
 * at COUNTED_GROUPS + 1.
 */
static int
groups_before(Explain *e, const Ticket *ticket)
{
	QueueSlot *slot = e->job->queue->slot;
	StoreTable *ready = store_open_read(TABLE_READY);
	CursorScan cursor;
	StoreScan scan;
	int n = 0;

	/* Before the start of the claim cursor, only open intervals can have tickets. */
	if (slot == NULL ||
		!claim_cursor_first(slot, ticket->queue_id, ticket->lane, ticket->priority - 1, &cursor) ||
		cursor.priority != ticket->priority)
	{
		cursor.nopen = 0;
		cursor.start = PG_INT64_MIN;
	}
	for (int i = 0; i <= cursor.nopen; i++)
	{
		int64 lo = i < cursor.nopen ? cursor.open[i].lo : cursor.start;
		int64 hi = i < cursor.nopen ? cursor.open[i].hi : PG_INT64_MAX;

		store_ready_scan(&scan, ready, e->snapshot, ticket->queue_id, ticket->lane,
						 ticket->priority, lo, Min(hi, ticket->seq - 1));
		while (n <= COUNTED_GROUPS && store_scan_next(&scan))
			n++;
		store_scan_end(&scan);
	}
	store_close(ready);
	return n;
}

/* Names the function that continues a blocked group. */
static void
fix_blocked_group(Explain *e)
{
	reason_fix(&e->list, "unblock_group",
			   reason_arguments("{\"queue\": %s, \"group_key\": %s}",
								reason_quote(e->job->queue->name), reason_quote(e->group_key)));
}

/* Returns until when the group of a waiting job cools down, or 0. */
static TimestampTz
cool_down_of_group(Explain *e)
{
	StoreTable *table;
	TimestampTz until;

	if (e->job->location == JOB_IN_LEASE)
		return 0;
	table = store_open_read(TABLE_COOL_DOWN);
	until = store_group_cool_down(table, e->snapshot, e->job->queue->id,
								  DatumGetTextPP(e->job->values[JOB_GROUP_KEY]));
	store_close(table);
	return until;
}

/* Explains why no worker can take the next jobs of the group, or which worker has taken them. */
static void
say_group_ticket(Explain *e, const GroupInfo *g)
{
	const JobInfo *job = e->job;
	const char *key = e->group_key;
	TimestampTz cool_down = cool_down_of_group(e);
	BacklogRow head;
	int before;

	if (g->dead_job != 0)
	{
		say(e, "group_blocked", "Group \"%s\" is blocked because %s is dead.", key,
			e->reads_queue ? psprintf("job " INT64_FORMAT, g->dead_job) : "another job");
		fix_blocked_group(e);
	}
	else if (cool_down != 0 && (!g->delayed || g->ticket.visible_at <= cool_down))
		explain_group_cool_down(&e->list, job->queue->name, key, cool_down);
	else if (g->delayed)
	{
		StoreTable *rate = store_open_read(TABLE_GROUP_RATE);
		StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
		bool has_head =
			store_backlog_head(backlog, e->snapshot, g->id, g->ticket.from_group_seq, &head);
		GroupRate row;

		if (store_group_rate(rate, e->snapshot, job->queue->id,
							 DatumGetTextPP(job->values[JOB_GROUP_KEY]), &row) &&
			g->ticket.visible_at <= row.next_at)
			say(e, "group_waits",
				"Group \"%s\" has reached its rate limit and is throttled until %s.", key,
				reason_time(row.next_at));
		else if (has_head && head.suspended)
			say(e, "group_waits", "Group \"%s\" is on hold while %s is suspended.", key,
				head.job_id == job->id ? "this job"
				: e->reads_queue       ? psprintf("job " INT64_FORMAT, head.job_id)
									   : "another job");
		else if (has_head && head.attempt > 0 && !queue_is_parallel(job->queue))
			say(e, "group_waits", "Group \"%s\" is waiting until %s to retry %s.", key,
				reason_time(g->ticket.visible_at),
				e->reads_queue ? psprintf("job " INT64_FORMAT, head.job_id) : "another job");
		else if (group_joins_look(job->queue->id, g->id).since != 0)
			say(e, "group_waits",
				"Group \"%s\" is waiting for an enqueuing transaction to finish"
				" committing.",
				key);
		else
			say(e, "group_waits", "Group \"%s\" is delayed until %s.", key,
				reason_time(g->ticket.visible_at));
		store_close(backlog);
		store_close(rate);
	}
	else if (g->running > 0)
		say(e, "group_full",
			"Group \"%s\" has reached its concurrency limit, with " INT64_FORMAT " job%s running.",
			key, g->running, g->running == 1 ? "" : "s");
	else if (g->leased && !e->reads_queue)
		say(e, "group_leased", "Group \"%s\" is leased to a worker.", key);
	else if (g->leased)
		say(e, "group_leased", "Group \"%s\" is leased to %s (token " INT64_FORMAT ")%s.", key,
			worker_text(g->lease.worker), g->lease.token,
			g->lease.draining ? ", which has been asked to release it" : "");
	else if (g->ready)
	{
		if (g->ticket.lane == LANE_BULK)
			say(e, "group_order",
				"Group \"%s\" has a backlog larger than isolate_above, so other groups are"
				" usually served first.",
				key);
		before = groups_before(e, &g->ticket);
		if (before > COUNTED_GROUPS)
			say(e, "group_order", "More than %d groups are ahead of group \"%s\".", COUNTED_GROUPS,
				key);
		else if (before > 0)
			say(e, "group_order", "%d group%s ahead of group \"%s\".", before,
				before == 1 ? " is" : "s are", key);
	}
}

/* Explains how the group affects the job, or how a dead job affects its group. */
static void
say_group(Explain *e, const GroupInfo *g)
{
	if (g->previous != 0)
		say(e, "group_order", "%s is ahead of this job in group \"%s\".",
			e->reads_queue ? psprintf("Job " INT64_FORMAT, g->previous) : "Another job",
			e->group_key);
	if (e->job->outcome == OUTCOME_DEAD)
	{
		if (g->dead_job == e->job->id)
		{
			say(e, "group_blocked", "The job is blocking group \"%s\".", e->group_key);
			fix_blocked_group(e);
		}
	}
	else if (e->job->location == JOB_IN_LEASE)
	{
		if (g->lease.draining)
			say(e, "group_leased", "The worker has been asked to release group \"%s\".",
				e->group_key);
	}
	else
		say_group_ticket(e, g);
	if (g->paused && is_waiting(e))
		explain_group_pause(&e->list, e->job->queue->id, e->job->queue->name, e->group_key);
}

static void
say_scheduler(Explain *e)
{
	if (e->job->location == JOB_IN_DELAYED && e->job->ticket.visible_at < e->now && jobq_enabled &&
		!RecoveryInProgress() && e->db->scheduler_latch == NULL)
		say(e, "no_scheduler",
			"The scheduler is not running, so the next dequeue() call will mark the job ready.");
}

/* Reports transactions that took the job and were rolled back, or have not ended yet. */
static void
say_claims(Explain *e)
{
	int rollbacks = shmem_rollback_count(MyDatabaseId, e->job->id);

	if (rollbacks == 1)
		say(e, "rolled_back", "The last transaction that claimed this job was rolled back.");
	else if (rollbacks > 1)
		say(e, "rolled_back", "The last %d transactions that claimed this job were rolled back.%s",
			rollbacks,
			rollbacks >= ROLLBACK_LIMIT ? " The scheduler will count this as a crash." : "");
	if (TransactionIdIsValid(e->job->locker))
	{
		say(e, "locked", "An open transaction has locked this job.");
		(void) explain_locker(&e->list.reasons[e->list.n - 1], e->job->locker, DT_NOEND, false);
	}
}

/* Identifies the transaction that has locked an active job, if there is one. */
static void
say_active_lock(Explain *e)
{
	const Lease *lease = &e->job->lease;
	TransactionId xid = locker_of_active_job(lease, e->job->position, e->snapshot);
	Reason reason = {
		.kind = "locked",
		.message = "An open transaction has locked this job, so no other worker can take it over."};

	if (TransactionIdIsValid(xid) &&
		explain_locker(&reason, xid, DT_NOEND, lease_is_overdue(lease, e->now)))
		reason_append(&e->list, &reason);
}

/* If the queue has handlers, explains why they cannot run the job. */
static void
say_handler(Explain *e)
{
	QueueInfo *queue = e->job->queue;
	const Handler *handler;

	if (RecoveryInProgress() || handler_count(queue) == 0)
		return;
	handler = handler_find(queue, job_info_string(e->job, JOB_NAME));
	if (handler == NULL)
		say(e, "no_handler",
			"Queue \"%s\" has no handler for jobs with this name, so each attempt will fail.",
			queue->name);
	else
		explain_handler(&e->list, queue, handler);
	explain_executors(&e->list, e->db, queue);
}

/* Explains what else can keep a waiting job from starting. g is as for say_state(). */
static void
say_obstacles(Explain *e, const GroupInfo *g)
{
	QueueInfo *queue = e->job->queue;
	bool group_is_held = g && (g->leased || g->running > 0);
	int first = e->list.n;

	explain_pause(&e->list, queue);
	explain_server(&e->list);
	say_scheduler(e);
	say_claims(e);
	if (!is_ready(e))
		return;
	explain_limits(&e->list, queue);
	say_handler(e);
	explain_workers(&e->list, e->db, queue, NO_WORKER_AFTER);
	if (g == NULL || g->ready || group_is_held)
		explain_holder(&e->list, first, e->db, queue, group_is_held ? e->group_key : NULL);
	explain_counts(&e->list, e->db, queue);
}

/* Fills the list with what there is to say about a job. */
static void
explain(int64 job_id, ReasonList *list)
{
	Explain e;
	GroupInfo *g = palloc(sizeof(GroupInfo));
	bool grouped;

	memset(&e, 0, sizeof(e));
	e.db = call_check("explain_job", CALL_READS);
	e.snapshot = GetActiveSnapshot();
	e.now = clock_now();
	e.job = job_info_find(job_id, e.snapshot);
	if (e.job == NULL)
	{
		reason_add(list, "unknown",
				   "Job " INT64_FORMAT " was not found. Either it never existed, it was deleted,"
				   " or you do not have permission to read it.",
				   job_id);
		return;
	}
	e.group_key = job_info_string(e.job, JOB_GROUP_KEY);
	e.reads_queue = privileges_has(e.job->queue, PRIVILEGES_READ);
	grouped = find_group(&e, g);
	say_state(&e, grouped ? g : NULL);
	say_signals(&e);
	say_details(&e);
	if (e.job->location == JOB_IN_LEASE)
		say_active_lock(&e);
	say_crashes(&e);
	say_expiry_and_key(&e);
	if (grouped)
		say_group(&e, g);
	if (is_waiting(&e) && e.job->queue)
		say_obstacles(&e, grouped ? g : NULL);
	job_info_end(e.job);
	*list = e.list;
}

/*
 * explain_job(job_id): explains why a job does not run, or which worker runs it. If the current
 * user may not read the job, the answer is the same as for a job that does not exist.
 */
Datum
jobq_explain_job(PG_FUNCTION_ARGS)
{
	ReasonList list = {0};

	if (!PG_ARGISNULL(0))
		explain(PG_GETARG_INT64(0), &list);
	reason_return(fcinfo, &list);
	return (Datum) 0;
}
