/*-------------------------------------------------------------------------
 *
 * group_lease.c
 *		Leases a group's next jobs, and puts unfinished jobs back.
 *
 * A worker takes the jobs of a group in three steps:
 *
 *	1. It deletes the ticket of the group. From now on, no other worker can take jobs of the group.
 *	2. It reads the bound of the group, and takes a new snapshot. An older one could miss a job that
 *	   has returned to its place since then, and the worker would start a later job first.
 *	3. It deletes the first rows of the backlog. cancel() deletes the same rows, and the transaction
 *	   that deletes a row owns the job. The worker does not wait for a locked row. If the first one
 *	   is locked, the ticket goes to jobq_internal.delayed for a moment.
 *
 * groups.md in this directory shows the states of a group, and the rules with their reasons.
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
#include "transaction/xact.h"

/* A group waits this long if the worker cannot take its first job. */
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
 * Returns true if claims of the group's first job were rolled back too often. Then no worker takes
 * the group until the scheduler has counted a crash for the job
 * (count_rolled_back_claims.c).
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

/* Returns how often the group's first job has crashed in a row. */
int
group_head_crash_count(GroupLeaseTables *tables, Snapshot snapshot, const Ticket *ticket)
{
	BacklogRow head;
	bool found = store_backlog_head(store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG),
									snapshot, ticket->group_id, ticket->from_group_seq, &head);

	return found ? head.crashes : 0;
}

/*
 * Returns a job's group key, copied to the current memory context, or NULL if the job has no row.
 * Sets *cost to its cost, or to 0 if it will not start, because its time to live is over.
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
 * Reads the settings of a group. Returns true if it may start a job now. Otherwise sets
 * turn->not_before.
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
	/* A pause or a cool-down may be ending at this moment, so the scheduler looks again. */
	turn->not_before = settings->paused || settings->cool_down_until != 0 ? now : next_start;
	return false;
}

/*
 * Returns how many jobs a group gets in a turn. An ordered group gets them in one lease. A parallel
 * one gets a lease for each turn, as far as it has room.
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

/* Returns true if the scan of a backlog finds another job before the bound. */
static bool
scan_next_job(StoreScan *scan, int64 bound)
{
	return store_scan_next(scan) &&
		   group_seq_is_before(DatumGetInt64(slot_value(scan->slot, Anum_group_backlog_group_seq)),
							   bound);
}

/* Returns true if it does, and this job is no suspect. */
static bool
next_job_is_non_suspect(StoreScan *scan, int64 bound)
{
	return scan_next_job(scan, bound) &&
		   slot_int32_or_zero(scan->slot, Anum_group_backlog_crashes) < JOBQ_CRASHES_TO_SUSPECT;
}

/*
 * Takes the next jobs of a group whose ticket the transaction has deleted. Deletes the jobs from
 * the backlog, writes them to jobs[] and returns their number, which is at most capacity. Does not
 * write the ticket. Unless claim->budget is NULL, the jobs count against it, and the one that
 * reaches it is the last.
 *
 * A suspect gets a lease of its own, and only if the worker has room for it. The lane of the ticket
 * does not decide this, because the first job can have changed. A lease has one deadline, so the
 * turn also ends before a job with another timeout.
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
	int32 cost = 0; /* of the first job */
	int64 lease_timeout = 0;
	int64 bound;
	bool timeout_differs = false;
	int max = 1;
	int n = 0;

	DEBUG_POINT("group-took");
	turn->settings = (GroupSettings){.concurrency = queue->group_concurrency, .weight = 1};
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
		int64 timeout;
		bool suspect;

		CHECK_FOR_INTERRUPTS();
		store_backlog_read(scan.slot, &row);
		suspect = claim->suspect_quota && row.crashes >= JOBQ_CRASHES_TO_SUSPECT;
		turn->not_before = timestamp_add(now, LOCK_RETRY_DELAY_USECS);
		if (row.not_before != 0)
			break;
		if (suspect && (n > 0 || !suspect_quota_allows(claim->suspect_quota, row.crashes)))
			break;
		timeout = row.timeout != 0 ? row.timeout : queue->timeout;
		timeout_differs = timeout != lease_timeout && !starts_lease && claim->suspect_quota;
		if (timeout_differs)
			break;
		lease_timeout = timeout;
		if (n == 0 && (parallel || group_settings_may_exist(queue)))
			turn->key = fetch_group_key_and_cost(store_ensure_open(&tables->job, TABLE_JOB),
												 snapshot, &row, now, &cost);
		if (n == 0 && turn->key && !group_can_start_job(tables, queue, turn, now))
			break;
		if (n == 0)
			max = max_jobs_for_turn(queue, turn, claim->group_batch);
		max = Min(max, capacity);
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
	/* Only in these cases has the loop ended before it has read the next row. */
	turn->has_next_job = parallel && n > 0 && (n == max || claim_budget_exhausted(claim->budget)) &&
						 next_job_is_non_suspect(&scan, bound);
	turn->has_next_job |= parallel && timeout_differs;
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	if (n > 0)
		xact_add_count(queue, COUNT_READY, -n);
	return n;
}

/*
 * Takes the next jobs of an ordered group, as group_lease_claim_turn() does. Returns 0 if the group
 * cannot start a job now. Its ticket is in jobq_internal.delayed then.
 *
 * The ticket of a paused group goes to jobq_internal.delayed too, not to
 * jobq_internal.blocked_group, because the caller has not locked the group. A resume_group() at the
 * same time still sees the ticket in jobq_internal.ready and does nothing. So the ticket would stay
 * in jobq_internal.blocked_group forever. The scheduler moves it there from jobq_internal.delayed,
 * while it has that lock.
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
		int64 return_seq = group_turn_return_seq(turn.ticket.seq, turn.nturns - used);

		for (int i = 0; i < n; i++)
			jobs[i].return_seq = return_seq;
	}
	return n;
}

/* Returns a group's key, copied to the current memory context. NULL: the group has no row. */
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

/* Finds the ticket of a group in jobq_internal.blocked_group. Returns false if it is not there. */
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

/* Returns true if this dead job blocks its group, or will when this transaction commits. */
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
 * Deletes a ticket from jobq_internal.blocked_group, and notes that it returns at commit. Waits for
 * a transaction that has locked the ticket, and returns false if that transaction has deleted it.
 */
static bool
remove_blocked_ticket(StoreTable *table, QueueInfo *queue, const text *key, BlockedGroup *row)
{
	/* The dead job may return to its place. */
	GroupTicketReturn ticket_return = {
		.from_group_seq = row->blocked_by_dead_job ? row->dead_group_seq : row->from_group_seq,
		.lane = LANE_GROUP,
		.clears_alarm = !row->blocked_by_dead_job};

	if (store_delete(table, &row->tid, true) != TM_Ok)
		return false;
	xact_add_count(queue, COUNT_GROUPS_BLOCKED, -1);
	backlog_return_ticket(queue, key, row->group_id, &ticket_return);
	return true;
}

/*
 * Unblocks a group that a dead job blocks: deletes its ticket from jobq_internal.blocked_group and
 * returns it at commit. dead_job is the job that must block the group; 0 means any job. Sets *row
 * to the ticket's row. Returns false if the group is not blocked like this. Waits for a transaction
 * that has locked the ticket.
 */
bool
group_lease_unblock(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row)
{
	StoreTable *table;
	bool removed;

	if (backlog_unblock(queue, key, dead_job, row))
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

/* Does the same for a paused group. The commit decides by the settings where the ticket belongs. */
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
 * Ends a lease that is not written, because all jobs that were taken for it had expired or were
 * deleted by hand. last is the last of these jobs.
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
 * Takes the ticket of an ordered group from wherever it is, without waiting. Returns JOB_REMOVE_NOT_WAITING if
 * the group is leased or a dead job blocks it.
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
		xact_preallocate();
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
		xact_add_count(queue, COUNT_GROUPS_BLOCKED, -1);
	store_close(blocked);
	return result;
}

/* Returns true if a job is the first one of its ordered group, and no commit adds one before it. */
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
 * Takes an ordered group whose first job is this one, as if a worker had taken the job alone, but
 * regardless of pauses and limits, and without writing a lease. snapshot has shown the row of the
 * job. After JOB_REMOVE_OK, the caller ends the job, and then calls group_lease_finish_release().
 *
 * Returns JOB_REMOVE_NOT_WAITING if the job is not the first one of an ordered group, and JOB_REMOVE_BUSY if
 * another transaction has locked the ticket of the group or the job.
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
	release->ticket_return = (GroupTicketReturn){
		.from_group_seq = row.group_seq, .lane = LANE_GROUP, .clears_alarm = true};
	if (!store_try_delete(backlog, &row.tid, snapshot))
	{
		group_lease_finish_release(release);
		return JOB_REMOVE_BUSY;
	}
	xact_add_count(queue, backlog_counter(&row), -1);
	return JOB_REMOVE_OK;
}

/* Remembers the group key, which is in the row of each job. Call this before you end the job. */
void
group_lease_remember_key(GroupReleaseState *release, TupleTableSlot *job)
{
	bool isnull;
	Datum datum;

	if (release->key)
		return;
	datum = slot_datum(job, Anum_job_group_key, &isnull);
	/* The row has a key, unless it comes from a damaged dump. */
	release->key = isnull ? group_lookup_key(release->lease->group_id) : DatumGetTextPCopy(datum);
	if (release->key == NULL)
		store_report_corrupt_job(DatumGetInt64(slot_value(job, Anum_job_id)),
								 "is part of a group lease but has no group key");
}

/* Notes that the job at a position of the lease keeps its place, so that the ticket finds it. */
static void
preserve_job_position(GroupReleaseState *release, int position)
{
	release->ticket_return.from_group_seq =
		Min(release->ticket_return.from_group_seq, release->lease->group_seqs[position]);
	release->ticket_return.can_reacquire = false;
}

/*
 * Lets a job wait again, like transition_to_waiting(), but at its place in an ordered group. The group
 * waits with it. In a parallel group, only the job waits, and then joins the end of its priority.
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
 * Records a failed attempt of the job that was running, like transition_fail(). If the job will run
 * again, the group waits for it, unless it has used an attempt and the queue's on_retry is pass. If
 * the job is dead, the group is blocked and the result is FAIL_BLOCKED, unless the queue's on_dead
 * is skip.
 */
FailResult
group_lease_fail_job(GroupReleaseState *release, int position, TupleTableSlot *job,
					 const JobAttempt *attempt, const JobFailure *failure)
{
	bool keeps_position = !release->queue->pass_on_retry || failure->is_free_attempt;
	TimestampTz not_before = DT_NOBEGIN;
	FailResult result;

	group_lease_remember_key(release, job);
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
 * Returns a job that has not run to the backlog, without counting the attempt. If cancel() was
 * called for the job, cancels it instead, and returns false.
 */
bool
group_lease_return_unstarted(GroupReleaseState *release, int position, TupleTableSlot *job,
							 const JobAttempt *attempt)
{
	group_lease_remember_key(release, job);
	if (outgoing_job_check(release->tables->job, release->lease, position, job))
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

/* Ends the lease. At commit, an ordered group gets its ticket back, and a parallel one room. */
void
group_lease_finish_release(GroupReleaseState *release)
{
	/* The lease of group_lease_claim_head() was never written and has no token. */
	bool written = release->lease->token != 0;

	if (release->key == NULL)
		release->key =
			group_lookup_key(release->lease->group_id); /* all jobs were deleted by hand */
	if (written && queue_is_parallel(release->queue))
	{
		if (release->key)
			backlog_release_leases(release->queue, release->key, release->lease->group_id, 1);
		return;
	}
	if (written)
		xact_add_count(release->queue, COUNT_GROUPS_LEASED, -1);
	if (written && release->lease->draining)
		xact_add_count(release->queue, COUNT_GROUPS_MIGRATING, -1);
	if (release->key)
		backlog_return_ticket(release->queue, release->key, release->lease->group_id,
							  &release->ticket_return);
}
