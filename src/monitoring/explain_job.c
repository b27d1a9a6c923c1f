/*-------------------------------------------------------------------------
 *
 * explain_job.c
 *		jobq.explain_job(), which explains why a job isn't running, or which worker is running it.
 *
 * The result has one row per message. Each describe_*() function covers one topic, and adds
 * messages only if they apply to the job. Any new condition that can keep a job waiting needs a
 * call in describe_wait_reasons().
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
#include "jobs/outgoing_job.h"
#include "jobs/workflows/signal.h"
#include "monitoring/explain_cancellation.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/explain_handlers.h"
#include "monitoring/explain_locks.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/explain_workflow.h"
#include "monitoring/job_info.h"
#include "monitoring/reason.h"
#include "shmem/claim_cursor.h"
#include "shmem/group_joins.h"
#include "shmem/lease_grace.h"
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_group.h"
#include "store/store_group_use.h"
#include "store/store_lease.h"
#include "store/store_ticket.h"

PG_FUNCTION_INFO_V1(jobq_explain_job);

#define MAX_ERROR_CHARS 200      /* truncate errors and release reasons to this length */
#define MAX_GROUPS_COUNTED 100   /* limit when counting the groups ahead of the job's group */
#define BACKLOG_SCAN_LIMIT 10000 /* maximum index entries read by previous_in_backlog() */

typedef struct ExplainJobState
{
	DbSlot *db;
	JobInfo *job;
	Snapshot snapshot;
	TimestampTz now;
	const char *group_key; /* NULL if the job has no group */
	bool can_read_queue;   /* the user can read all jobs in the queue, not just their own */
	ReasonList list;
} ExplainJobState;

/* The state of a job's group. At most one of leased, ready and delayed is true. */
typedef struct ExplainGroupInfo
{
	int64 id;
	int64 prev_job_id; /* closest unfinished job ahead of this one, or 0 */
	bool leased;
	Lease lease;
	int64 dead_job_id; /* dead job that is blocking the group, or 0 */
	bool ready;
	Ticket ticket; /* valid only if ready or delayed */
	bool delayed;
	bool paused;

	/* If this is a parallel group at its concurrency limit, its number of leases. Otherwise 0. */
	int64 nrunning;
} ExplainGroupInfo;

/* Append a message of the given kind to the result. */
#define add_reason(e, kind, ...) reason_add(&(e)->list, kind, __VA_ARGS__)

static const char *
format_time_column(const ExplainJobState *es, int column)
{
	return reason_format_time(DatumGetTimestampTz(es->job->values[column]));
}

static int32
get_int_column(const ExplainJobState *es, int column)
{
	return DatumGetInt32(es->job->values[column]);
}

static const char *
format_worker_name(const text *worker)
{
	return worker ? psprintf("worker \"%s\"", text_to_cstring(worker)) : "an unnamed worker";
}

static bool
is_waiting(const ExplainJobState *es)
{
	return es->job->location <= JOB_IS_PENDING;
}

static bool
is_ready(const ExplainJobState *es)
{
	return es->job->location <= JOB_JOINING_GROUP && es->job->backlog_row.not_before == 0;
}

/* Describe a finished job's outcome. */
static void
describe_outcome(ExplainJobState *es)
{
	const JobInfo *job = es->job;
	int32 attempt = get_int_column(es, JOB_ATTEMPT);
	int32 max_attempts = get_int_column(es, JOB_MAX_ATTEMPTS);

	switch (job->outcome)
	{
		case OUTCOME_COMPLETED:
			if (job->nulls[JOB_ATTEMPT])
				add_reason(es, "state", "The job completed at %s.",
						   format_time_column(es, JOB_FINISHED));
			else
				add_reason(es, "state", "The job completed at %s on attempt %d of %d.",
						   format_time_column(es, JOB_FINISHED), attempt, max_attempts);
			break;
		case OUTCOME_CANCELLED:
			add_reason(es, "state", "The job was cancelled at %s.",
					   format_time_column(es, JOB_FINISHED));
			explain_cancellation(&es->list, job, es->snapshot);
			break;
		case OUTCOME_EXPIRED:
			add_reason(es, "state",
					   "The job expired at %s because it was still waiting when its TTL ran out.",
					   format_time_column(es, JOB_FINISHED));
			break;
		case OUTCOME_DEAD:
			add_reason(es, "state", "The job failed permanently at %s%s (reason: %s).",
					   format_time_column(es, JOB_FINISHED),
					   attempt > 0 ? psprintf(" on attempt %d of %d, the %s's limit", attempt,
											  max_attempts, job->attempts_source)
								   : "",
					   job->dead_reason);
			break;
		case OUTCOME_DELETED:
		case OUTCOME_NONE:
			break; /* not reached for a finished job that job_info_find() returned */
	}
}

static void
describe_delay(ExplainJobState *es, TimestampTz due)
{
	add_reason(es, "state",
			   due > es->now ? "The job is delayed until %s."
							 : "The job was due at %s but has not been marked ready yet.",
			   reason_format_time(due));
}

/* Describe the job's state. group is NULL unless load_group_info() returned true. */
static void
describe_state(ExplainJobState *es, const ExplainGroupInfo *group)
{
	const JobInfo *job = es->job;
	int32 attempt = get_int_column(es, JOB_ATTEMPT);
	int32 max_attempts = get_int_column(es, JOB_MAX_ATTEMPTS);

	if (job->suspended && job->location != JOB_IS_PENDING)
	{
		add_reason(es, "state", "The job is suspended.");
		return;
	}
	switch (job->location)
	{
		case JOB_IN_READY:
			add_reason(es, "state", "The job is ready and waiting for a %s.",
					   job->queue->commands ? "process" : "worker");
			break;
		case JOB_IN_BACKLOG:
			if (!is_ready(es))
				describe_delay(es, job->backlog_row.not_before);
			else if (group && group->prev_job_id == 0 && group->ready)
				add_reason(es, "state", "The job is ready and waiting for a worker.");
			else
				add_reason(es, "state",
						   "The job is ready and waiting for its turn in group \"%s\".",
						   es->group_key);
			break;
		case JOB_JOINING_GROUP:
			add_reason(es, "state",
					   "The job is ready. It will join group \"%s\" when this transaction commits.",
					   es->group_key);
			break;
		case JOB_IN_DELAYED:
			describe_delay(es, job->ticket.visible_at);
			break;
		case JOB_IS_PENDING:
			explain_dependencies(&es->list, job, es->snapshot);
			break;
		case JOB_IN_LEASE:
			add_reason(
				es, "state",
				"The job is active: %s claimed it at %s for attempt %d of %d, the %s's limit.",
				format_worker_name(job->lease.worker), reason_format_time(job->lease.started),
				attempt, max_attempts, job->attempts_source);
			break;
		case JOB_IS_LOST:
			add_reason(es, "damaged",
					   "The job cannot run because its queue entry is missing. Run SELECT * FROM"
					   " jobq.verify() to check for corruption.");
			break;
		case JOB_IS_FINISHED:
			describe_outcome(es);
			break;
	}
}

/*
 * If the last worker released the job with a reason, report that reason and return true. The stored
 * reason is current only while the job's run_at matches its ticket's timestamp, since every later
 * state change creates a ticket with a different timestamp.
 */
static bool
describe_release_reason(ExplainJobState *es)
{
	const JobInfo *job = es->job;
	TimestampTz since = job->location == JOB_IN_BACKLOG
							? Max(job->backlog_row.since, job->backlog_row.not_before)
						: job->location == JOB_IN_DELAYED ? job->ticket.visible_at
														  : job->ticket.since;
	text *returned = is_waiting(es) ? slot_text(job->slot, Anum_job_returned) : NULL;
	char *reason;

	if (returned == NULL || DatumGetTimestampTz(slot_value(job->slot, Anum_job_run_at)) != since)
		return false;
	reason = text_to_cstring(returned);
	add_reason(es, "returned", "It was released by %.*s", utf8_clip_chars(reason, MAX_ERROR_CHARS),
			   reason);
	return true;
}

/*
 * Describe a delayed job that hasn't used an attempt. It may still have run, because snoozes and
 * most crashes are free, and a redrive resets the count.
 */
static void
describe_unused_attempts(ExplainJobState *es)
{
	if (get_int_column(es, JOB_CRASHES) > 0)
		return;
	if (get_int_column(es, JOB_ROUND) > 1)
		add_reason(es, "attempts", "It has continued as new, and has used no attempt in round %d.",
				   get_int_column(es, JOB_ROUND));
	else if (!slot_attisnull(es->job->slot, Anum_job_left_token))
		add_reason(es, "returned", "A worker snoozed or released it, without using an attempt.");
	else if (!slot_bool(es->job->slot, Anum_job_was_dead))
		add_reason(es, "attempts", "It has not started yet.");
}

/* Describe when an active job's lease expires, and what that means. */
static void
describe_lease(ExplainJobState *es)
{
	TimestampTz until = es->job->lease.lease_until;
	TimestampTz since;
	int pid;

	if (until >= es->now)
		add_reason(es, "lease", "Its lease expires at %s.", reason_format_time(until));
	else if ((pid = lease_grace_find_stalled_commit(es->db, &since)) != 0)
		add_reason(es, "stalled_commit",
				   "Its lease expired at %s, but no job is reclaimed while a commit is stalled. The"
				   " session with PID %d has been committing since %s; see jobq.problems().",
				   reason_format_time(until), pid, reason_format_time(since));
	else
		add_reason(es, "lease",
				   "Its lease expired at %s. The job will be reclaimed unless the worker finishes"
				   " it first.",
				   reason_format_time(until));
	if (!TIMESTAMP_IS_NOEND(es->job->lease.deadline))
		add_reason(es, "timeout", "It times out at %s, because of the %s's timeout.",
				   reason_format_time(es->job->lease.deadline),
				   store_lease_timeout_source(&es->job->lease, es->job->slot));
}

/* Describe the job's lease, its previous attempts, and what will happen to it next. */
static void
describe_details(ExplainJobState *es)
{
	const JobInfo *job = es->job;
	const char *error = job_info_get_string(job, JOB_LAST_ERROR);
	bool returned = describe_release_reason(es);

	if (job->location == JOB_IN_LEASE)
		describe_lease(es);
	else if (job->location == JOB_IN_DELAYED && get_int_column(es, JOB_ATTEMPT) == 0 && !returned &&
			 !job->suspended)
		describe_unused_attempts(es);
	else if (is_waiting(es) && get_int_column(es, JOB_ATTEMPT) > 0)
		add_reason(es, "attempts", "It has used %d of %d attempt%s, the %s's limit.",
				   get_int_column(es, JOB_ATTEMPT), get_int_column(es, JOB_MAX_ATTEMPTS),
				   get_int_column(es, JOB_MAX_ATTEMPTS) == 1 ? "" : "s", job->attempts_source);
	if (job->location == JOB_IN_LEASE &&
		job_cancel_requested(&job->lease, job->lease_index, job->slot))
		add_reason(
			es, "cancel_requested",
			"The job will be cancelled when this attempt ends, unless the worker completes it.");
	else if (DatumGetBool(job->values[JOB_OUTDATED]))
		add_reason(es, "outdated",
				   job->location == JOB_IN_LEASE
					   ? "The job was replaced by a newer one and will not be retried."
					   : "The job is outdated, so it is retried only if you select it by its ID.");
	explain_key_owner(&es->list, job, es->snapshot);
	if (error && job->outcome != OUTCOME_COMPLETED)
		add_reason(es, "last_error", "Last error: %.*s", utf8_clip_chars(error, MAX_ERROR_CHARS),
				   error);
	if (job->outcome == OUTCOME_DEAD && !DatumGetBool(job->values[JOB_OUTDATED]))
	{
		add_reason(es, "dead", "Call redrive() to run the job again.");
		if (job->queue)
			reason_set_fix(&es->list, "redrive",
						   reason_format_args("{\"queue\": %s, \"job_ids\": [" INT64_FORMAT "]}",
											  reason_quote_json(job->queue->name), job->id));
	}
	if (job->location == JOB_IS_PENDING && !job->nulls[JOB_RUN_AT] &&
		DatumGetTimestampTz(job->values[JOB_RUN_AT]) > es->now)
		add_reason(es, "run_at", "This job will not start before %s.",
				   format_time_column(es, JOB_RUN_AT));
	if ((job->location == JOB_IN_DELAYED || job->location == JOB_IS_PENDING) && es->group_key)
		add_reason(es, "group_joins", "This job will join group \"%s\" when it becomes ready.",
				   es->group_key);
}

/* Report an unfinished job's crash count, and any resulting limits on which workers can run it. */
static void
describe_crashes(ExplainJobState *es)
{
	int crashes = get_int_column(es, JOB_CRASHES);
	const char *count = crashes == 1
							? "a worker crash or lost lease"
							: psprintf("%d consecutive worker crashes or lost leases", crashes);

	if (crashes == 0 || es->job->location == JOB_IS_FINISHED)
		return;
	if (es->job->queue && attempts_include_crashes(es->job->queue, es->job->slot))
		add_reason(es, "crashes", "It has been interrupted by %s.", count);
	else
		add_reason(
			es, "crashes",
			"It has been interrupted by %s. Crashes do not use up attempts, but %d in a row will"
			" mark the job dead.",
			count, JOBQ_MAX_CRASHES);
	if (crashes < JOBQ_CRASHES_TO_SUSPECT || !is_waiting(es))
		return;
	if (crashes >= JOBQ_CRASHES_TO_ISOLATE)
		add_reason(es, "suspect",
				   "It is a suspected poison job, so it can only run on a worker that has no"
				   " other suspects.");
	else
		add_reason(
			es, "suspect",
			"It is a suspected poison job, so it may wait longer for a worker. Each worker runs"
			" at most %d suspects at once, or a single suspect with %d or more crashes.",
			JOBQ_MAX_SUSPECTS, JOBQ_CRASHES_TO_ISOLATE);
}

/* Report the signals that the job is waiting for. */
static void
describe_signal_wait(ExplainJobState *es)
{
	SignalWait wait;

	if (!is_waiting(es) || !signal_get_current_wait(es->snapshot, es->job->id, &wait))
		return;
	for (int i = 0; i < wait.nsignal_names; i++)
	{
		char *signal_name = TextDatumGetCString(wait.signal_names[i]);
		TimestampTz until = wait.deadline;

		if (until <= es->now)
		{
			add_reason(es, "signal", "It timed out waiting for signal \"%s\" at %s.", signal_name,
					   reason_format_time(until));
			continue;
		}
		if (until == JOBQ_NO_TIMEOUT)
			add_reason(es, "signal", "It is waiting for signal \"%s\".", signal_name);
		else
			add_reason(es, "signal", "It is waiting for signal \"%s\" until %s.", signal_name,
					   reason_format_time(until));
		reason_set_fix(&es->list, "signal",
					   reason_format_args("{\"job_id\": " INT64_FORMAT ", \"name\": %s}",
										  es->job->id, reason_quote_json(signal_name)));
	}
}

/* Report a waiting job's TTL and unique key. */
static void
describe_expiry_and_key(ExplainJobState *es)
{
	const char *unique_key = job_info_get_string(es->job, JOB_UNIQUE_KEY);

	if (!is_waiting(es))
		return;
	if (!es->job->nulls[JOB_EXPIRES])
		add_reason(es, "expires",
				   DatumGetTimestampTz(es->job->values[JOB_EXPIRES]) > es->now
					   ? "This job will expire at %s if it is still waiting."
					   : "This job's TTL ran out at %s. The scheduler will mark it expired.",
				   format_time_column(es, JOB_EXPIRES));
	if (unique_key)
		add_reason(es, "unique_key", "Its unique key is \"%s\".", unique_key);
}

/*
 * Return the ID of the preceding job in the group's backlog. Returns 0 if there is none, or if we
 * don't find it within BACKLOG_SCAN_LIMIT index entries.
 */
static int64
previous_in_backlog(ExplainJobState *es, const ExplainGroupInfo *group)
{
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	ScanKeyData keys[2];
	StoreEntryScan scan;
	bool visible = false;
	int64 previous = 0;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(group->id));
	ScanKeyInit(&keys[1], 2, BTLessStrategyNumber, F_INT8LT,
				Int64GetDatum(es->job->backlog_row.group_seq));
	store_entry_scan_begin(&scan, backlog, INDEX_GROUP_BACKLOG_ORDER, es->snapshot, keys, 2);
	while (!visible && scan.nentries < BACKLOG_SCAN_LIMIT && store_entry_scan_prev(&scan, &visible))
		if (visible)
			previous = DatumGetInt64(slot_value(scan.slot, Anum_group_backlog_job_id));
	store_entry_scan_end(&scan);
	store_close(backlog);
	return previous;
}

/* Return the ID of the last unfinished job among a lease's first n jobs, or 0 if there is none. */
static int64
previous_in_lease(ExplainJobState *es, const Lease *lease, int n)
{
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	int64 previous = 0;

	while (previous == 0 && n-- > 0)
	{
		if (store_lease_fetch_job(job, es->snapshot, lease, n, slot))
			previous = lease->job_ids[n];
	}
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	return previous;
}

/* Determine whether the group is ready, delayed, blocked, leased or at its concurrency limit. */
static void
find_group_ticket(ExplainJobState *es, ExplainGroupInfo *group)
{
	StoreTable *ready = store_open_read(TABLE_READY);
	StoreTable *delayed = store_open_read(TABLE_DELAYED);
	StoreTable *blocked = store_open_read(TABLE_BLOCKED_GROUP);
	StoreTable *lease = store_open_read(TABLE_LEASE);
	BlockedGroup row;

	if (es->job->location == JOB_IN_LEASE)
	{
		group->leased = true;
		group->lease = es->job->lease;
	}
	else if (store_ticket_find_by_group(TABLE_READY, ready, es->snapshot, group->id,
										&group->ticket))
		group->ready = true;
	else if (store_ticket_find_by_group(TABLE_DELAYED, delayed, es->snapshot, group->id,
										&group->ticket))
		group->delayed = true;
	else if (store_blocked_group_find(blocked, es->snapshot, group->id, &row))
	{
		group->paused = !row.blocked_by_dead_job;
		group->dead_job_id = row.blocked_by_dead_job ? row.dead_job : 0;
	}
	else if (queue_is_parallel(es->job->queue))
	{
		StoreTable *t = store_open_read(TABLE_GROUP_USE);
		GroupUseRow use;

		(void) store_group_use_find(t, es->snapshot, group->id, &use);
		group->nrunning = use.started - use.ended;
		store_close(t);
	}
	else
		group->leased = store_lease_find_by_group(lease, es->snapshot, group->id, &group->lease);
	store_close(lease);
	store_close(blocked);
	store_close(delayed);
	store_close(ready);
}

/*
 * Fill *group with the state of the job's group. Returns false if the job has no group, or if the
 * group is irrelevant in the job's current state.
 */
static bool
load_group_info(ExplainJobState *es, ExplainGroupInfo *group)
{
	const JobInfo *job = es->job;

	memset(group, 0, sizeof(*group));
	if (es->group_key == NULL || job->queue == NULL)
		return false;
	if (job->location == JOB_IN_BACKLOG)
		group->id = job->backlog_row.group_id;
	else if (job->location == JOB_IN_LEASE)
		group->id = job->lease.group_id;
	else if (job->outcome == OUTCOME_DEAD)
	{
		StoreTable *job_group = store_open_read(TABLE_JOB_GROUP);
		ItemPointerData tid;

		if (!store_group_find(job_group, es->snapshot, job->queue->id,
							  DatumGetTextPP(job->values[JOB_GROUP_KEY]), &group->id, &tid))
			group->id = 0;
		store_close(job_group);
	}
	if (group->id == 0)
		return false;
	find_group_ticket(es, group);
	if (job->location == JOB_IN_BACKLOG)
	{
		group->prev_job_id = previous_in_backlog(es, group);
		if (group->prev_job_id == 0 && group->leased)
			group->prev_job_id = previous_in_lease(es, &group->lease, group->lease.njobs);
	}
	else if (job->location == JOB_IN_LEASE)
		group->prev_job_id = previous_in_lease(es, &group->lease, job->lease_index);
	if (job->queue->has_group_settings)
	{
		StoreTable *setting = store_open_read(TABLE_GROUP_SETTING);
		TupleTableSlot *slot;

		if (store_group_setting_find(setting, es->snapshot, job->queue->id,
									 DatumGetTextPP(job->values[JOB_GROUP_KEY]), &slot))
		{
			group->paused |= DatumGetBool(slot_value(slot, Anum_group_setting_paused));
			ExecDropSingleTupleTableSlot(slot);
		}
		store_close(setting);
	}
	return true;
}

/*
 * Count the tickets ahead of a group's ticket in the same lane and priority. Stops counting at
 * MAX_GROUPS_COUNTED + 1.
 */
static int
count_groups_ahead(ExplainJobState *es, const Ticket *ticket)
{
	QueueSlot *slot = es->job->queue->slot;
	StoreTable *ready = store_open_read(TABLE_READY);
	CursorScan cursor;
	StoreScan scan;
	int n = 0;

	/*
	 * Use the claim cursor, if there is one, to narrow the scan. Below its start_seq, tickets can
	 * exist only in the ranges listed in open_intervals.
	 */
	if (slot == NULL ||
		!claim_cursor_next_priority(slot, ticket->queue_id, ticket->lane, ticket->priority - 1,
									&cursor) ||
		cursor.priority != ticket->priority)
	{
		cursor.nopen = 0;
		cursor.start_seq = PG_INT64_MIN;
	}
	for (int i = 0; i <= cursor.nopen; i++)
	{
		int64 lo = i < cursor.nopen ? cursor.open_intervals[i].lo : cursor.start_seq;
		int64 hi = i < cursor.nopen ? cursor.open_intervals[i].hi : PG_INT64_MAX;

		store_ready_scan(&scan, ready, es->snapshot, ticket->queue_id, ticket->lane,
						 ticket->priority, lo, Min(hi, ticket->seq - 1));
		while (n <= MAX_GROUPS_COUNTED && store_scan_next(&scan))
		{
			int64 seq = DatumGetInt64(slot_value(scan.slot, Anum_ready_seq));
			bool counted = false;

			/* The intervals can overlap. */
			for (int j = 0; j < i; j++)
				counted |= cursor.open_intervals[j].lo <= seq && seq <= cursor.open_intervals[j].hi;
			n += !counted;
		}
		store_scan_end(&scan);
	}
	store_close(ready);
	return n;
}

/* Suggest unblock_group() as the fix for the most recently added message. */
static void
suggest_unblock_group(ExplainJobState *es)
{
	reason_set_fix(&es->list, "unblock_group",
				   reason_format_args("{\"queue\": %s, \"group_key\": %s}",
									  reason_quote_json(es->job->queue->name),
									  reason_quote_json(es->group_key)));
}

/* Return the time when the cool-down on a waiting job's group ends, or 0 if there is none. */
static TimestampTz
get_group_cool_down(ExplainJobState *es)
{
	StoreTable *table;
	TimestampTz until;

	if (es->job->location == JOB_IN_LEASE)
		return 0;
	table = store_open_read(TABLE_COOL_DOWN);
	until = store_group_cool_down_until(table, es->snapshot, es->job->queue->id,
										DatumGetTextPP(es->job->values[JOB_GROUP_KEY]));
	store_close(table);
	return until;
}

/* Explain why the group's next jobs can't be claimed, or which worker has leased the group. */
static void
describe_group_ticket(ExplainJobState *es, const ExplainGroupInfo *group)
{
	const JobInfo *job = es->job;
	const char *key = es->group_key;
	TimestampTz cool_down = get_group_cool_down(es);
	BacklogRow head;
	int ngroups_ahead;

	if (group->dead_job_id != 0)
	{
		add_reason(es, "group_blocked", "Group \"%s\" is blocked because %s is dead.", key,
				   es->can_read_queue ? psprintf("job " INT64_FORMAT, group->dead_job_id)
									  : "another job");
		suggest_unblock_group(es);
	}
	else if (cool_down != 0 && (!group->delayed || group->ticket.visible_at <= cool_down))
		explain_group_cool_down(&es->list, job->queue->name, key, cool_down);
	else if (group->delayed)
	{
		StoreTable *rate = store_open_read(TABLE_GROUP_RATE);
		StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
		bool has_head = store_backlog_head(backlog, es->snapshot, group->id,
										   group->ticket.from_group_seq, &head);
		GroupRate row;

		if (store_group_rate_find(rate, es->snapshot, job->queue->id,
								  DatumGetTextPP(job->values[JOB_GROUP_KEY]), &row) &&
			group->ticket.visible_at <= row.next_at)
			add_reason(es, "group_waits",
					   "Group \"%s\" has reached its rate limit and is throttled until %s.", key,
					   reason_format_time(row.next_at));
		else if (has_head && head.suspended)
			add_reason(es, "group_waits", "Group \"%s\" is on hold while %s is suspended.", key,
					   head.job_id == job->id ? "this job"
					   : es->can_read_queue   ? psprintf("job " INT64_FORMAT, head.job_id)
											  : "another job");
		else if (has_head && head.attempt > 0 && !queue_is_parallel(job->queue))
			add_reason(es, "group_waits", "Group \"%s\" is waiting until %s to retry %s.", key,
					   reason_format_time(group->ticket.visible_at),
					   es->can_read_queue ? psprintf("job " INT64_FORMAT, head.job_id)
										  : "another job");
		else if (group_joins_lookup(job->queue->id, group->id).oldest_started_at != 0)
			add_reason(es, "group_waits",
					   "Group \"%s\" is waiting for an enqueuing transaction to finish"
					   " committing.",
					   key);
		else
			add_reason(es, "group_waits", "Group \"%s\" is delayed until %s.", key,
					   reason_format_time(group->ticket.visible_at));
		store_close(backlog);
		store_close(rate);
	}
	else if (group->nrunning > 0)
		add_reason(es, "group_full",
				   "Group \"%s\" has reached its concurrency limit, with " INT64_FORMAT
				   " job%s running.",
				   key, group->nrunning, group->nrunning == 1 ? "" : "s");
	else if (group->leased && !es->can_read_queue)
		add_reason(es, "group_leased", "Group \"%s\" is leased to a worker.", key);
	else if (group->leased)
		add_reason(es, "group_leased", "Group \"%s\" is leased to %s (token " INT64_FORMAT ")%s.",
				   key, format_worker_name(group->lease.worker), group->lease.token,
				   group->lease.draining ? ", which has been asked to release it" : "");
	else if (group->ready)
	{
		if (group->ticket.lane == LANE_BULK)
			add_reason(es, "group_order",
					   "Group \"%s\" has a backlog larger than isolate_above, so other groups are"
					   " usually served first.",
					   key);
		ngroups_ahead = count_groups_ahead(es, &group->ticket);
		if (ngroups_ahead > MAX_GROUPS_COUNTED)
			add_reason(es, "group_order", "More than %d groups are ahead of group \"%s\".",
					   MAX_GROUPS_COUNTED, key);
		else if (ngroups_ahead > 0)
			add_reason(es, "group_order", "%d group%s ahead of group \"%s\".", ngroups_ahead,
					   ngroups_ahead == 1 ? " is" : "s are", key);
	}
}

/* Explain how the group is affecting the job or, for a dead job, whether it blocks the group. */
static void
describe_group(ExplainJobState *es, const ExplainGroupInfo *group)
{
	if (group->prev_job_id != 0)
		add_reason(es, "group_order", "%s is ahead of this job in group \"%s\".",
				   es->can_read_queue ? psprintf("Job " INT64_FORMAT, group->prev_job_id)
									  : "Another job",
				   es->group_key);
	if (es->job->outcome == OUTCOME_DEAD)
	{
		if (group->dead_job_id == es->job->id)
		{
			add_reason(es, "group_blocked", "The job is blocking group \"%s\".", es->group_key);
			suggest_unblock_group(es);
		}
	}
	else if (es->job->location == JOB_IN_LEASE)
	{
		if (group->lease.draining)
			add_reason(es, "group_leased", "The worker has been asked to release group \"%s\".",
					   es->group_key);
	}
	else
		describe_group_ticket(es, group);
	if (group->paused && is_waiting(es))
		explain_group_pause(&es->list, es->job->queue->id, es->job->queue->name, es->group_key);
}

static void
describe_missing_scheduler(ExplainJobState *es)
{
	if (es->job->location == JOB_IN_DELAYED && es->job->ticket.visible_at < es->now &&
		jobq_enabled && !RecoveryInProgress() && es->db->scheduler_latch == NULL)
		add_reason(
			es, "no_scheduler",
			"The scheduler is not running, so the next dequeue() call will mark the job ready.");
}

/* Report claims of this job that were rolled back or are still uncommitted. */
static void
describe_uncommitted_claims(ExplainJobState *es)
{
	int rollbacks = shmem_rollback_count(MyDatabaseId, es->job->id);

	if (rollbacks == 1)
		add_reason(es, "rolled_back",
				   "The last transaction that claimed this job was rolled back.");
	else if (rollbacks > 1)
		add_reason(es, "rolled_back",
				   "The last %d transactions that claimed this job were rolled back.%s", rollbacks,
				   rollbacks >= ROLLBACK_LIMIT ? " The scheduler will count this as a crash." : "");
	if (TransactionIdIsValid(es->job->locker_xid))
	{
		add_reason(es, "locked", "An open transaction has locked this job.");
		(void) explain_lock_holder(&es->list.reasons[es->list.count - 1], es->job->locker_xid,
								   DT_NOEND, false);
	}
}

/* Report the transaction that holds a lock on an active job, if any. */
static void
describe_active_job_lock(ExplainJobState *es)
{
	const Lease *lease = &es->job->lease;
	TransactionId xid = get_active_job_locker(lease, es->job->lease_index, es->snapshot);
	Reason reason = {
		.kind = "locked",
		.message = "An open transaction has locked this job, so no other worker can take it over."};

	if (TransactionIdIsValid(xid) &&
		explain_lock_holder(&reason, xid, DT_NOEND, lease_is_overdue(lease, es->now)))
		reason_add_copy(&es->list, &reason);
}

/* If the queue has in-database handlers, report anything that keeps them from running the job. */
static void
describe_handler_problems(ExplainJobState *es)
{
	QueueInfo *queue = es->job->queue;
	const HandlerInfo *handler;

	if (RecoveryInProgress() || handler_count(queue) == 0)
		return;
	handler = handler_find(queue, job_info_get_string(es->job, JOB_NAME));
	if (handler == NULL)
		add_reason(
			es, "no_handler",
			"Queue \"%s\" has no handler for jobs with this name, so each attempt will fail.",
			queue->name);
	else
		explain_handler(&es->list, queue, handler);
	explain_executors(&es->list, es->db, queue);
}

/* Report any other conditions that are keeping a waiting job from starting. group may be NULL. */
static void
describe_wait_reasons(ExplainJobState *es, const ExplainGroupInfo *group)
{
	QueueInfo *queue = es->job->queue;
	bool group_busy = group && (group->leased || group->nrunning > 0);
	int first = es->list.count;

	explain_pause(&es->list, queue);
	explain_server(&es->list);
	describe_missing_scheduler(es);
	describe_uncommitted_claims(es);
	if (!is_ready(es))
		return;
	explain_limits(&es->list, queue, 0);
	describe_handler_problems(es);
	explain_workers_promptly(&es->list, first, es->db, queue);
	if (group == NULL || group->ready || group_busy)
		explain_stall(&es->list, first, es->db, queue, group_busy ? es->group_key : NULL);
	explain_counts(&es->list, es->db, queue);
}

/* Collect all messages about a job in *list. */
static void
explain_job_internal(int64 job_id, ReasonList *list)
{
	ExplainJobState es;
	ExplainGroupInfo *group = palloc(sizeof(ExplainGroupInfo));
	bool grouped;

	memset(&es, 0, sizeof(es));
	es.db = check_call_allowed("explain_job", CALL_READS);
	es.snapshot = GetActiveSnapshot();
	es.now = clock_now();
	es.job = job_info_find(job_id, es.snapshot);
	if (es.job == NULL)
	{
		reason_add(list, "unknown",
				   "Job " INT64_FORMAT " was not found. Either it never existed, it was deleted,"
				   " or you do not have permission to read it.",
				   job_id);
		return;
	}
	es.group_key = job_info_get_string(es.job, JOB_GROUP_KEY);
	es.can_read_queue = privileges_held(es.job->queue, PRIVILEGES_TO_READ);
	grouped = load_group_info(&es, group);
	describe_state(&es, grouped ? group : NULL);
	describe_signal_wait(&es);
	explain_workflow(&es.list, es.job, es.snapshot);
	describe_details(&es);
	if (es.job->location == JOB_IN_LEASE)
		describe_active_job_lock(&es);
	describe_crashes(&es);
	describe_expiry_and_key(&es);
	if (grouped)
		describe_group(&es, group);
	if (is_waiting(&es) && es.job->queue)
		describe_wait_reasons(&es, grouped ? group : NULL);
	job_info_free(es.job);
	*list = es.list;
}

/*
 * explain_job(job_id): explain why a job isn't running, or which worker is running it. A job that
 * the current user can't read is reported in the same way as a nonexistent job.
 */
Datum
jobq_explain_job(PG_FUNCTION_ARGS)
{
	ReasonList list = {0};

	if (!PG_ARGISNULL(0))
		explain_job_internal(PG_GETARG_INT64(0), &list);
	reason_emit_rows(fcinfo, &list);
	return (Datum) 0;
}
