/*-------------------------------------------------------------------------
 *
 * group_lease.c
 *		Leasing a group's next jobs, and returning unfinished jobs to its backlog.
 *
 * Claiming from a group takes three steps:
 *
 * 1. Delete the group's ticket, which locks out other workers.
 *
 * 2. Read the group's sequence bound, then take a new snapshot. An older snapshot could miss a job
 *    that was just returned to the backlog, and we would start jobs out of order.
 *
 * 3. Delete the first backlog rows. This can race with cancel(); whoever deletes a row owns the
 *    job. We never wait for a locked row. If the first row is locked, we move the ticket to
 *    jobq_internal.delayed to be retried shortly.
 *
 * See groups.md in this directory for the group states and the rules that govern them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_action.h"
#include "jobs/groups/group_lease.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_turn.h"
#include "jobs/outgoing_job.h"
#include "store/job_outcome.h"
#include "transaction/xact.h"

/* How long to delay a group's ticket when its first job can't be claimed */
#define LOCK_RETRY_DELAY_USECS (20 * 1000)

void
group_lease_close_tables(GroupLeaseTables *tables)
{
	group_settings_close_tables(&tables->settings);
	store_close(tables->backlog);
	store_close(tables->job);
	store_close(tables->group_use);
	tables->backlog = tables->job = tables->group_use = NULL;
}

/*
 * Have too many claims of the group's first job rolled back? If so, workers skip the group until
 * the scheduler has recorded a crash for that job (count_rolled_back_claims.c).
 */
bool
group_rollback_limit_reached(GroupLeaseTables *tables, const Ticket *ticket)
{
	Snapshot snapshot;
	BacklogRow head;
	bool found;

	if (pg_atomic_read_u32(&jobq_shared->nrollbacks) == 0)
		return false;
	snapshot = store_get_snapshot();
	found = store_backlog_head(store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG), snapshot,
							   ticket->group_id, ticket->from_group_seq, &head);
	store_release_snapshot(snapshot);
	return found && shmem_rollback_count(MyDatabaseId, head.job_id) >= ROLLBACK_LIMIT;
}

/* Return how many times in a row the group's first job has crashed. */
int
group_head_crash_count(GroupLeaseTables *tables, Snapshot snapshot, const Ticket *ticket)
{
	BacklogRow head;
	bool found = store_backlog_head(store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG),
									snapshot, ticket->group_id, ticket->from_group_seq, &head);

	return found ? head.crashes : 0;
}

/*
 * Return a palloc'd copy of a job's group key, or NULL if the job doesn't exist. Also set *cost to
 * the job's cost. If the job's TTL has expired, it will never start, so *cost is set to 0.
 */
static text *
fetch_group_key_and_cost(StoreTable *job, Snapshot snapshot, BacklogRow *row, TimestampTz now,
						 int32 *cost)
{
	TupleTableSlot *slot = store_create_slot(job);
	text *key = NULL;
	bool isnull;
	Datum datum;

	if (store_job_fetch(job, snapshot, row->job_id, &row->job_tid, slot))
	{
		datum = slot_datum(slot, Anum_job_group_key, &isnull);
		if (!isnull)
			key = DatumGetTextPCopy(datum);
		*cost = job_ttl_expired(slot, &now) ? 0 : slot_job_cost(slot, Anum_job_cost);
	}
	ExecDropSingleTupleTableSlot(slot);
	return key;
}

/*
 * Load the group's settings into *turn, and check whether the group may start a job now. If not,
 * set turn->not_before to the time at which to check again.
 */
static bool
group_can_start_job(GroupLeaseTables *tables, QueueInfo *queue, GroupTurn *turn, TimestampTz now)
{
	const GroupSettings *settings = &turn->settings;
	TimestampTz next_start;

	group_settings_read(&tables->settings, queue, turn->key, &turn->settings);
	next_start = group_next_start_time(&tables->settings, queue, turn->key, settings);
	if (!settings->paused && next_start <= now)
		return true;
	/*
	 * A concurrent transaction may be ending the pause or cool-down, so have the scheduler recheck
	 * the group immediately.
	 */
	turn->not_before = settings->paused || settings->cool_down_until != 0 ? now : next_start;
	return false;
}

/*
 * Return the maximum number of jobs to claim from a group now, allowing group_batch jobs for each
 * of its round-robin turns. An ordered group gets all the jobs in one lease. A parallel group gets
 * one lease per turn, up to its concurrency limit.
 */
static int
max_jobs_for_turn(QueueInfo *queue, GroupTurn *turn, int group_batch)
{
	const GroupSettings *settings = &turn->settings;
	int64 leases;

	if (turn->nturns == 0)
		turn->nturns = group_turns_left(turn->ticket.seq, settings->weight);
	if (!queue_is_parallel(queue))
		return settings->rate.usecs_per_unit > 0
				   ? 1
				   : Min(group_batch * turn->nturns, JOBQ_MAX_LEASE_JOBS);
	leases = Min(turn->nturns, settings->concurrency - (turn->ticket.leases - turn->nreleased));
	if (leases > 0)
		return settings->rate.usecs_per_unit > 0 ? 1 : (int) leases * group_batch;
	turn->not_before = DT_NOBEGIN;
	return 0;
}

/* Advance a backlog scan. Returns false if there are no more jobs before "bound". */
static bool
scan_next_job(StoreScan *scan, int64 bound)
{
	return store_scan_next(scan) &&
		   group_seq_is_before(DatumGetInt64(slot_value(scan->slot, Anum_group_backlog_group_seq)),
							   bound);
}

/* Like scan_next_job(), but also returns false if the next job is a suspect. */
static bool
next_job_is_non_suspect(StoreScan *scan, int64 bound)
{
	return scan_next_job(scan, bound) &&
		   slot_int32_or_zero(scan->slot, Anum_group_backlog_crashes) < JOBQ_CRASHES_TO_SUSPECT;
}

/* Like lease_limits_for_job(), but read the job's row only if its handler may matter. */
static LeaseLimits
backlog_job_limits(GroupClaimState *claim, Snapshot snapshot, BacklogRow *row)
{
	if (claim->handlers)
	{
		StoreTable *job = store_ensure_open(&claim->tables.job, TABLE_JOB);

		store_ensure_read_slot(job);
		if (store_job_fetch(job, snapshot, row->job_id, &row->job_tid, job->read_slot))
			return lease_limits_for_job(claim->handlers, claim->queue, job->read_slot);
	}
	return (LeaseLimits) {.timeout = row->timeout != 0 ? row->timeout : claim->queue->timeout};
}

/*
 * Claim up to "capacity" jobs from a group, removing them from its backlog and storing them in
 * jobs[]. Returns the number of jobs claimed. The caller must have deleted the group's ticket, and
 * remains responsible for it. If claim->budget is set, we stop as soon as the budget is used up.
 *
 * Unless we are an executor, two more rules apply. First, a suspect job gets a lease to itself, and
 * is claimed only if the worker's quota allows. We check the job rather than the ticket's lane,
 * because the group's first job may have changed. Second, we stop if a job's LeaseLimits differ
 * from those of the other jobs in the lease.
 */
int
group_lease_claim_turn(GroupClaimState *claim, GroupTurn *turn, int capacity, Ticket *jobs)
{
	GroupLeaseTables *tables = &claim->tables;
	QueueInfo *queue = claim->queue;
	StoreTable *backlog = store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG);
	Ticket *ticket = &turn->ticket;
	const GroupSettings *settings = &turn->settings;
	bool parallel = queue_is_parallel(queue);
	Snapshot snapshot;
	StoreScan scan;
	TimestampTz now = clock_now();
	int32 cost = 0; /* cost of the first job */
	LeaseLimits lease_limits = {0};
	int64 bound;
	bool limits_differ = false;
	int max = 1;
	int n = 0;

	DEBUG_POINT("group-took");
	turn->settings = (GroupSettings) {.concurrency = queue->group_concurrency, .weight = 1};
	turn->not_before = DT_NOBEGIN;
	bound = group_get_seq_bound(queue->id, ticket->group_id);
	DEBUG_POINT("group-bound");
	snapshot = store_get_snapshot();
	if (queue_is_stale(queue, snapshot))
	{
		turn->not_before = now;
		max = 0;
	}
	store_backlog_scan(&scan, backlog, snapshot, ticket->group_id, ticket->from_group_seq);
	while (n < max && !claim_budget_exhausted(claim->budget) && scan_next_job(&scan, bound))
	{
		bool starts_lease = parallel ? n % claim->group_batch == 0 : n == 0;
		BacklogRow row;
		bool suspect;

		CHECK_FOR_INTERRUPTS();
		store_backlog_read(scan.slot, &row);
		suspect = claim->suspect_quota && row.crashes >= JOBQ_CRASHES_TO_SUSPECT;
		turn->not_before = timestamp_add(now, LOCK_RETRY_DELAY_USECS);
		if (row.not_before != 0)
			break;
		if (suspect && (n > 0 || !suspect_quota_allows(claim->suspect_quota, row.crashes)))
			break;
		if (n == 0 && (parallel || group_settings_may_exist(queue)))
			turn->key = fetch_group_key_and_cost(store_ensure_open(&tables->job, TABLE_JOB),
												 snapshot, &row, now, &cost);
		if (n == 0 && turn->key && !group_can_start_job(tables, queue, turn, now))
			break;
		if (n == 0)
			max = max_jobs_for_turn(queue, turn, claim->group_batch);
		max = Min(max, capacity);
		if (max > 1 && claim->suspect_quota && !(parallel && claim->group_batch == 1))
		{
			LeaseLimits limits = backlog_job_limits(claim, snapshot, &row);

			limits_differ = !starts_lease && !lease_limits_equal(&limits, &lease_limits);
			if (limits_differ)
				break;
			lease_limits = limits;
		}
		if (max == 0 || store_delete(backlog, &row.tid, false) != TM_Ok)
			break;
		if (settings->rate.usecs_per_unit > 0 && cost > 0)
			group_rate_charge(&tables->settings, queue, turn->key, &settings->rate, now, cost);
		memset(&jobs[n], 0, sizeof(Ticket));
		jobs[n].job_id = row.job_id;
		jobs[n].queue_id = queue->id;
		jobs[n].attempt = row.attempt;
		jobs[n].lane = ticket->lane;
		jobs[n].priority = row.priority;
		jobs[n].job_tid = row.job_tid;
		jobs[n].group_id = ticket->group_id;
		jobs[n].group_seq = row.group_seq;
		jobs[n].since = row.since;
		jobs[n].group_lease_usecs = settings->lease_usecs;
		jobs[n].group_lease_start = settings->rate.usecs_per_unit > 0 ? now : DT_NOBEGIN;
		jobs[n].starts_lease = starts_lease;
		if (suspect)
		{
			jobs[n].crashes = row.crashes;
			suspect_quota_consume(claim->suspect_quota, row.crashes);
			max = 1;
		}
		if (claim->budget)
			claim_budget_charge(claim->budget, queue, snapshot, &jobs[n]);
		n++;
	}
	/* Peek at the next row only if the loop stopped before reading it. */
	turn->has_next_job = parallel && n > 0 && (n == max || claim_budget_exhausted(claim->budget)) &&
						 next_job_is_non_suspect(&scan, bound);
	turn->has_next_job |= parallel && limits_differ;
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	if (n > 0)
		xact_add_to_counter(queue, COUNT_READY, -n);
	return n;
}

/*
 * Claim an ordered group's next jobs using group_lease_claim_turn(). If the group can't start a job
 * now, move its ticket to jobq_internal.delayed and return 0.
 *
 * A paused group's ticket also goes to jobq_internal.delayed, because we don't hold the group lock.
 * If we moved the ticket straight to jobq_internal.blocked_group, a concurrent resume_group() would
 * still see it in jobq_internal.ready and do nothing. The group would then stay blocked forever.
 * The scheduler moves the ticket later, while holding the lock.
 */
int
group_lease_claim_ordered(GroupClaimState *claim, const Ticket *ticket, int capacity, Ticket *jobs)
{
	GroupTurn turn = {.ticket = *ticket};
	int n = group_lease_claim_turn(claim, &turn, capacity, jobs);

	if (n == 0)
		group_ticket_delay(claim->queue, &turn.ticket,
						   TIMESTAMP_IS_NOBEGIN(turn.not_before)
							   ? clock_now() + LOCK_RETRY_DELAY_USECS
							   : turn.not_before);
	else if (turn.settings.weight > 1 && turn.settings.rate.usecs_per_unit == 0)
	{
		int used = (n + claim->group_batch - 1) / claim->group_batch;
		int64 return_seq = group_turn_requeue_seq(turn.ticket.seq, turn.nturns - used);

		for (int i = 0; i < n; i++)
			jobs[i].return_seq = return_seq;
	}
	return n;
}

/* Return a palloc'd copy of a group's key, or NULL if the group doesn't exist. */
text *
group_lookup_key(int64 group_id)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	Snapshot snapshot = store_get_snapshot();
	text *key = store_group_get_key(job_group, snapshot, group_id);

	store_release_snapshot(snapshot);
	store_close(job_group);
	return key;
}

/* Look up a group's ticket in jobq_internal.blocked_group. Returns false if not found. */
static bool
find_blocked_ticket(StoreTable *table, QueueInfo *queue, const text *key, BlockedGroup *row)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	Snapshot snapshot = store_get_snapshot();
	ItemPointerData tid;
	int64 id;
	bool found = store_group_find(job_group, snapshot, queue->id, key, &id, &tid) &&
				 store_blocked_group_find(table, snapshot, id, row);

	store_release_snapshot(snapshot);
	store_close(job_group);
	return found;
}

/* Is the group blocked by this dead job, or will it be once we commit? */
bool
group_lease_is_blocked_by(QueueInfo *queue, const text *key, int64 dead_job)
{
	int action_index = group_action_find_ticket_return(queue->id, key);
	StoreTable *table;
	BlockedGroup row;
	bool blocked;

	if (action_index >= 0)
		return GROUP_ACTION(action_index)->u.ticket_return.dead_job_id == dead_job;
	table = store_open(TABLE_BLOCKED_GROUP);
	blocked = find_blocked_ticket(table, queue, key, &row) && row.blocked_by_dead_job &&
			  row.dead_job == dead_job;
	store_close(table);
	return blocked;
}

/*
 * Delete a ticket from jobq_internal.blocked_group, and arrange to put it back at commit. If the
 * ticket is locked, we wait, and return false if the lock holder deleted it.
 */
static bool
remove_blocked_ticket(StoreTable *table, QueueInfo *queue, const text *key, BlockedGroup *row)
{
	/* If a dead job blocked the group, scan from that job's position, as it may be redriven. */
	GroupTicketReturn ticket_return = {
		.from_group_seq = row->blocked_by_dead_job ? row->dead_group_seq : row->from_group_seq,
		.lane = LANE_GROUP,
		.clears_alarm = !row->blocked_by_dead_job};

	if (store_delete(table, &row->tid, true) != TM_Ok)
		return false;
	xact_add_to_counter(queue, COUNT_GROUPS_BLOCKED, -1);
	backlog_return_ticket(queue, key, row->group_id, &ticket_return);
	return true;
}

/*
 * Unblock a group that is blocked by a dead job. The ticket is deleted from
 * jobq_internal.blocked_group, copied to *row, and put back at commit. Waits if the ticket is
 * locked.
 *
 * Returns false if the group isn't blocked by dead_job. Pass 0 to match any dead job.
 */
bool
group_lease_unblock(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row)
{
	StoreTable *table;
	bool removed;

	if (backlog_unblock_group(queue, key, dead_job, row))
		return true;
	table = store_open(TABLE_BLOCKED_GROUP);
	removed = find_blocked_ticket(table, queue, key, row) && row->blocked_by_dead_job &&
			  (dead_job == 0 || row->dead_job == dead_job) &&
			  remove_blocked_ticket(table, queue, key, row);
	store_close(table);
	if (removed)
		event_emit_group(queue, EVENT_GROUP_UNBLOCKED, key, row->dead_job);
	return removed;
}

/*
 * Like group_lease_unblock(), but for a paused group. The commit checks the group's settings to
 * decide where the ticket goes.
 */
bool
group_lease_unpause(QueueInfo *queue, const text *key)
{
	StoreTable *table = store_open(TABLE_BLOCKED_GROUP);
	BlockedGroup row;
	bool removed = find_blocked_ticket(table, queue, key, &row) && !row.blocked_by_dead_job &&
				   remove_blocked_ticket(table, queue, key, &row);

	store_close(table);
	return removed;
}

/*
 * Release a group without writing a lease, because every job we claimed had expired or been deleted
 * manually. "last" is the last job claimed.
 */
void
group_lease_release_unused(QueueInfo *queue, const Ticket *last)
{
	GroupTicketReturn ticket_return = {.from_group_seq = last->group_seq + 1,
									   .lane = last->lane,
									   .can_reacquire = true,
									   .return_seq = last->return_seq};
	text *key = group_lookup_key(last->group_id);

	if (key && queue_is_parallel(queue))
		backlog_release_leases(queue, key, last->group_id, 1);
	else if (key)
		backlog_return_ticket(queue, key, last->group_id, &ticket_return);
}

void
group_lease_begin_release(GroupReleaseState *release, JobTables *tables, QueueInfo *queue,
						  const Lease *lease)
{
	Assert(lease->group_id != 0);

	memset(release, 0, sizeof(*release));
	release->tables = tables;
	release->queue = queue;
	release->lease = lease;
	release->ticket_return.from_group_seq = lease->group_seqs[lease->njobs - 1] + 1;
	release->ticket_return.lane = lease->lane;
	release->ticket_return.can_reacquire = !lease->draining;
	release->ticket_return.return_seq = lease->return_seq;
}

/*
 * Take ownership of an ordered group's ticket, wherever it is, without waiting. Returns
 * JOB_REMOVE_NOT_WAITING if the group is leased or is blocked by a dead job.
 */
static JobRemoveResult
remove_group_ticket(JobTables *tables, QueueInfo *queue, const text *key, Snapshot snapshot,
					int64 group_id)
{
	StoreTable *ready = store_ensure_open(&tables->ready, TABLE_READY);
	StoreTable *delayed = store_ensure_open(&tables->delayed, TABLE_DELAYED);
	int action_index = group_action_find_ticket_return(queue->id, key);
	JobRemoveResult result = JOB_REMOVE_NOT_WAITING;
	StoreTable *blocked;
	BlockedGroup row;
	Ticket ticket;

	if (action_index >= 0 && GROUP_ACTION(action_index)->u.ticket_return.dead_job_id == 0)
	{
		group_action_reacquire_ticket(action_index);
		return JOB_REMOVE_OK;
	}
	if (store_ticket_find_by_group(TABLE_READY, ready, snapshot, group_id, &ticket))
	{
		xact_preallocate_lists();
		if (!store_try_delete(ready, &ticket.tid, snapshot))
			return JOB_REMOVE_BUSY;
		xact_record_removed_ticket(queue, ticket.lane, ticket.priority, ticket.seq);
		return JOB_REMOVE_OK;
	}
	if (store_ticket_find_by_group(TABLE_DELAYED, delayed, snapshot, group_id, &ticket))
		return store_try_delete(delayed, &ticket.tid, snapshot) ? JOB_REMOVE_OK : JOB_REMOVE_BUSY;
	blocked = store_open(TABLE_BLOCKED_GROUP);
	if (store_blocked_group_find(blocked, snapshot, group_id, &row) && !row.blocked_by_dead_job)
		result = store_try_delete(blocked, &row.tid, snapshot) ? JOB_REMOVE_OK : JOB_REMOVE_BUSY;
	if (result == JOB_REMOVE_OK)
		xact_add_to_counter(queue, COUNT_GROUPS_BLOCKED, -1);
	store_close(blocked);
	return result;
}

/*
 * Return true if the job is first in its ordered group, and no concurrent commit can add a job
 * ahead of it.
 */
static bool
is_group_head(StoreTable *backlog, QueueInfo *queue, const BacklogRow *row)
{
	int64 bound = group_get_seq_bound(queue->id, row->group_id);
	Snapshot snapshot = store_get_snapshot();
	BacklogRow head;
	bool found = store_backlog_head(backlog, snapshot, row->group_id, 0, &head);

	store_release_snapshot(snapshot);
	return found && head.job_id == row->job_id && group_seq_is_before(head.group_seq, bound);
}

/*
 * Claim just the first job of an ordered group, as a worker would, but ignoring pauses and limits
 * and without writing a lease. "job" must have been read with "snapshot". On JOB_REMOVE_OK, the
 * caller must finish or requeue the job, and then call group_lease_finish_release().
 *
 * Returns JOB_REMOVE_NOT_WAITING if the job isn't first in an ordered group, or JOB_REMOVE_BUSY if
 * another transaction has locked the job or the group's ticket.
 */
JobRemoveResult
group_lease_claim_head(GroupReleaseState *release, JobTables *tables, QueueInfo *queue,
					   Snapshot snapshot, TupleTableSlot *job)
{
	StoreTable *backlog = store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG);
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	text *key = slot_text(job, Anum_job_group_key);
	JobRemoveResult result;
	Lease *lease;
	BacklogRow row;

	if (key == NULL || queue_is_parallel(queue) ||
		!store_backlog_find_job(backlog, snapshot, job_id, &row) ||
		!is_group_head(backlog, queue, &row))
		return JOB_REMOVE_NOT_WAITING;
	result = remove_group_ticket(tables, queue, key, snapshot, row.group_id);
	if (result != JOB_REMOVE_OK)
		return result;
	lease = palloc0(sizeof(Lease));
	lease->group_id = row.group_id;
	lease->lane = LANE_GROUP;
	lease->njobs = 1;
	lease->job_ids[0] = job_id;
	lease->attempts[0] = row.attempt + 1;
	lease->group_seqs[0] = row.group_seq;
	group_lease_begin_release(release, tables, queue, lease);
	release->ticket_return = (GroupTicketReturn) {
		.from_group_seq = row.group_seq, .lane = LANE_GROUP, .clears_alarm = true};
	if (!store_try_delete(backlog, &row.tid, snapshot))
	{
		group_lease_finish_release(release);
		return JOB_REMOVE_BUSY;
	}
	xact_add_to_counter(queue, backlog_counter(&row), -1);
	return JOB_REMOVE_OK;
}

/* Save the group key from a job's row. Must be called before finishing the job. */
void
group_lease_save_group_key(GroupReleaseState *release, TupleTableSlot *job)
{
	bool isnull;
	Datum datum;

	if (release->key)
		return;
	datum = slot_datum(job, Anum_job_group_key, &isnull);
	/* The key can be null only if the row was restored from a corrupt dump. */
	release->key = isnull ? group_lookup_key(release->lease->group_id) : DatumGetTextPCopy(datum);
	if (release->key == NULL)
		store_report_corrupt_job(DatumGetInt64(slot_value(job, Anum_job_id)),
								 "is part of a group lease but has no group key");
}

/*
 * Make sure that the job at index "position" in the lease keeps its place in the backlog. To do so,
 * have the group's next claim start scanning at or before that job.
 */
static void
preserve_job_position(GroupReleaseState *release, int position)
{
	release->ticket_return.from_group_seq =
		Min(release->ticket_return.from_group_seq, release->lease->group_seqs[position]);
	release->ticket_return.can_reacquire = false;
}

/*
 * Like transition_to_waiting(), but for a job in a group lease. In an ordered group, the job keeps
 * its position, and the whole group waits until the job is due. In a parallel group, the other jobs
 * continue to run. Once the job is due, it is placed behind those with the same priority.
 */
void
group_lease_requeue_job(GroupReleaseState *release, int position, TupleTableSlot *job,
						int32 attempt, TimestampTz not_before, bool suspended)
{
	WaitingJobLocation location = {.attempt = attempt,
								   .visible_at =
									   not_before > release->tables->now ? not_before : DT_NOBEGIN,
								   .suspended = suspended,
								   .in_backlog = !queue_is_parallel(release->queue)};

	Assert(position >= 0 && position < release->lease->njobs);

	if (location.in_backlog)
	{
		location.backlog_row.group_id = release->lease->group_id;
		location.backlog_row.group_seq = release->lease->group_seqs[position];
		location.backlog_row.since = release->tables->now;
		preserve_job_position(release, position);
	}
	waiting_job_restore(release->tables, release->queue, job, &location);
}

/*
 * Like transition_fail(), but for the running job of a group lease.
 *
 * If the job will be retried, it keeps its position and the group waits for it, unless the queue
 * has on_retry => 'pass' and the failure used up an attempt. If the job is now dead, we block the
 * group and return FAIL_BLOCKED, unless the queue has on_dead => 'skip'.
 */
JobFailResult
group_lease_fail_job(GroupReleaseState *release, int position, TupleTableSlot *job,
					 const JobAttempt *attempt, const JobFailure *failure)
{
	bool keeps_position = !release->queue->pass_on_retry || failure->is_free_attempt;
	TimestampTz not_before = DT_NOBEGIN;
	JobFailResult result;

	group_lease_save_group_key(release, job);
	result = transition_fail(release->tables, release->queue, job, attempt, failure,
							 keeps_position ? &not_before : NULL);
	if (result == FAIL_RETRY && keeps_position)
		group_lease_requeue_job(release, position, job, attempt->number, not_before, false);
	else if (result == FAIL_DEAD && !release->queue->skip_on_dead)
	{
		preserve_job_position(release, position);
		release->ticket_return.dead_job_id = release->lease->job_ids[position];
		release->ticket_return.dead_group_seq = release->lease->group_seqs[position];
		return FAIL_BLOCKED;
	}
	return result;
}

/*
 * Return an unstarted job to the backlog without using an attempt. If the job was superseded or its
 * cancellation was requested, cancel it instead and return false.
 */
bool
group_lease_return_unstarted(GroupReleaseState *release, int position, TupleTableSlot *job,
							 const JobAttempt *attempt)
{
	group_lease_save_group_key(release, job);
	if (job_is_outgoing(release->tables->job, release->lease, position, job, EXIT_UNSTARTED))
	{
		JobAttempt unstarted = *attempt;

		unstarted.number--;
		unstarted.uncounted = true;
		(void) transition_finish(release->tables, release->queue, job, OUTCOME_CANCELLED,
								 &unstarted);
		return false;
	}
	group_lease_requeue_job(release, position, job, attempt->number - 1, DT_NOBEGIN, false);
	event_emit_job(release->queue, EVENT_WAITING, job, attempt->number - 1, EVENT_NO_DELAY, NULL);
	return true;
}

/*
 * Finish releasing a group lease. For an ordered group, the commit will put the ticket back. For a
 * parallel group, the lease will stop counting toward the concurrency limit.
 */
void
group_lease_finish_release(GroupReleaseState *release)
{
	/* group_lease_claim_head() makes an in-memory lease, which has no token. */
	bool written = release->lease->token != 0;

	/*
	 * The group key normally comes from a job row, but the jobs may all have been deleted manually.
	 */
	if (release->key == NULL)
		release->key = group_lookup_key(release->lease->group_id);
	if (written && queue_is_parallel(release->queue))
	{
		if (release->key)
			backlog_release_leases(release->queue, release->key, release->lease->group_id, 1);
		return;
	}
	if (written)
		xact_add_to_counter(release->queue, COUNT_GROUPS_LEASED, -1);
	if (written && release->lease->draining)
		xact_add_to_counter(release->queue, COUNT_GROUPS_MIGRATING, -1);
	if (release->key)
		backlog_return_ticket(release->queue, release->key, release->lease->group_id,
							  &release->ticket_return);
}
