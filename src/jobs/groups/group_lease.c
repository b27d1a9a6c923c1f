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
#include "jobs/groups/group_lease.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_note.h"
#include "jobs/groups/group_turn.h"
#include "jobs/leaving.h"
#include "transaction/xact.h"

/* A group waits this long if the worker cannot take its first job. */
#define LOCKED_PAUSE (20 * 1000)

void
group_lease_close(GroupLeaseTables *t)
{
	group_close(&t->group);
	store_close(t->backlog);
	store_close(t->job);
	store_close(t->use);
	t->backlog = t->job = t->use = NULL;
}

/*
 * Returns true if claims of the group's first job were rolled back too often. Then no worker takes
 * the group until the scheduler has counted a crash for the job
 * (count_rolled_back_claims.c).
 */
bool
group_lease_rolled_back_too_often(GroupLeaseTables *t, const Ticket *ticket)
{
	Snapshot snapshot;
	BacklogRow head;
	bool found;

	if (pg_atomic_read_u32(&jobq_shared->nrollbacks) == 0)
		return false;
	snapshot = store_snapshot();
	found = store_backlog_head(store_open_once(&t->backlog, TABLE_GROUP_BACKLOG), snapshot,
							   ticket->group_id, ticket->from_group_seq, &head);
	store_snapshot_done(snapshot);
	return found && shmem_rollback_count(MyDatabaseId, head.job_id) >= ROLLBACK_LIMIT;
}

/* Returns how often the group's first job has crashed in a row. */
int
group_lease_next_crashes(GroupLeaseTables *t, Snapshot snapshot, const Ticket *ticket)
{
	BacklogRow head;
	bool found = store_backlog_head(store_open_once(&t->backlog, TABLE_GROUP_BACKLOG), snapshot,
									ticket->group_id, ticket->from_group_seq, &head);

	return found ? head.crashes : 0;
}

/*
 * Returns a job's group key, copied to the current memory context, or NULL if the job has no row.
 * Sets *cost to its cost, or to 0 if it will not start, because its time to live is over.
 */
static text *
key_of_job(StoreTable *job, Snapshot snapshot, BacklogRow *row, TimestampTz now, int32 *cost)
{
	TupleTableSlot *slot = store_read_slot(job);
	text *key = NULL;
	bool isnull;
	Datum datum;

	if (store_job_fetch(job, snapshot, row->job_id, &row->job_tid, slot))
	{
		datum = slot_datum(slot, Anum_job_group_key, &isnull);
		if (!isnull)
			key = DatumGetTextPCopy(datum);
		*cost = transition_job_expired(slot, &now) ? 0 : slot_cost(slot, Anum_job_cost);
	}
	ExecDropSingleTupleTableSlot(slot);
	return key;
}

/*
 * Reads the settings of a group. Returns true if it may start a job now. Otherwise sets
 * turn->not_before.
 */
static bool
may_start(GroupLeaseTables *t, QueueInfo *queue, GroupTurn *turn, TimestampTz now)
{
	const GroupSettings *settings = &turn->settings;
	TimestampTz free;

	group_settings(&t->group, queue, turn->key, &turn->settings);
	free = group_free_at(&t->group, queue, turn->key, settings);
	if (!settings->paused && free <= now)
		return true;
	/* A pause or a cool-down may be ending at this moment, so the scheduler looks again. */
	turn->not_before = settings->paused || settings->cool_down_until != 0 ? now : free;
	return false;
}

/*
 * Returns how many jobs a group gets in a turn. An ordered group gets them in one lease. A parallel
 * one gets a lease for each turn, as far as it has room.
 */
static int
jobs_in_turn(QueueInfo *queue, GroupTurn *turn, int group_batch)
{
	const GroupSettings *settings = &turn->settings;
	int64 leases;

	if (turn->turns == 0)
		turn->turns = group_turns_left(turn->ticket.seq, settings->weight);
	if (!queue_is_parallel(queue))
		return settings->rate.gap > 0 ? 1 : Min(group_batch * turn->turns, JOBQ_MAX_LEASE_JOBS);
	leases = Min(turn->turns, settings->concurrency - (turn->ticket.leases - turn->ended));
	if (leases > 0)
		return settings->rate.gap > 0 ? 1 : (int) leases * group_batch;
	turn->not_before = DT_NOBEGIN;
	return 0;
}

/* Returns true if the scan of a backlog finds another job before the bound. */
static bool
next_job(StoreScan *scan, int64 bound)
{
	return store_scan_next(scan) &&
		   group_seq_is_before(DatumGetInt64(slot_value(scan->slot, Anum_group_backlog_group_seq)),
							   bound);
}

/* Returns true if it does, and this job is no suspect. */
static bool
has_plain_job(StoreScan *scan, int64 bound)
{
	return next_job(scan, bound) &&
		   slot_count(scan->slot, Anum_group_backlog_crashes) < JOBQ_SUSPECT_CRASHES;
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
group_lease_take_turn(GroupClaim *claim, GroupTurn *turn, int capacity, Ticket *jobs)
{
	GroupLeaseTables *t = &claim->tables;
	QueueInfo *queue = claim->queue;
	StoreTable *backlog = store_open_once(&t->backlog, TABLE_GROUP_BACKLOG);
	Ticket *ticket = &turn->ticket;
	const GroupSettings *settings = &turn->settings;
	bool parallel = queue_is_parallel(queue);
	Snapshot snapshot;
	StoreScan scan;
	TimestampTz now = clock_now();
	int32 cost = 0; /* of the first job */
	int64 lease_timeout = 0;
	int64 bound;
	bool other_timeout = false;
	int max = 1;
	int n = 0;

	DEBUG_POINT("group-took");
	turn->settings = (GroupSettings){.concurrency = queue->group_concurrency, .weight = 1};
	turn->not_before = DT_NOBEGIN;
	bound = group_lock_bound(queue->id, ticket->group_id);
	DEBUG_POINT("group-bound");
	snapshot = store_snapshot();
	if (queue_is_stale(queue, snapshot))
	{
		turn->not_before = now;
		max = 0;
	}
	store_backlog_scan(&scan, backlog, snapshot, ticket->group_id, ticket->from_group_seq);
	while (n < max && !claim_budget_spent(claim->budget) && next_job(&scan, bound))
	{
		bool starts_lease = parallel ? n % claim->group_batch == 0 : n == 0;
		BacklogRow row;
		int64 timeout;
		bool suspect;

		CHECK_FOR_INTERRUPTS();
		store_backlog_read(scan.slot, &row);
		suspect = claim->room && row.crashes >= JOBQ_SUSPECT_CRASHES;
		turn->not_before = timestamp_add(now, LOCKED_PAUSE);
		if (row.not_before != 0)
			break;
		if (suspect && (n > 0 || !suspect_fits(claim->room, row.crashes)))
			break;
		timeout = row.timeout != 0 ? row.timeout : queue->timeout;
		other_timeout = timeout != lease_timeout && !starts_lease && claim->room;
		if (other_timeout)
			break;
		lease_timeout = timeout;
		if (n == 0 && (parallel || group_is_special(queue)))
			turn->key = key_of_job(store_open_once(&t->job, TABLE_JOB), snapshot, &row, now, &cost);
		if (n == 0 && turn->key && !may_start(t, queue, turn, now))
			break;
		if (n == 0)
			max = jobs_in_turn(queue, turn, claim->group_batch);
		max = Min(max, capacity);
		if (max == 0 || store_delete(backlog, &row.tid, false) != TM_Ok)
			break;
		if (settings->rate.gap > 0 && cost > 0)
			group_rate_use(&t->group, queue, turn->key, &settings->rate, now, cost);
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
		jobs[n].group_lease_length = settings->lease;
		jobs[n].group_lease_start = settings->rate.gap > 0 ? now : DT_NOBEGIN;
		jobs[n].starts_lease = starts_lease;
		if (suspect)
		{
			jobs[n].crashes = row.crashes;
			suspect_taken(claim->room, row.crashes);
			max = 1;
		}
		if (claim->budget)
			claim_budget_add(claim->budget, queue, snapshot, &jobs[n]);
		n++;
	}
	/* Only in these cases has the loop ended before it has read the next row. */
	turn->has_next = parallel && n > 0 && (n == max || claim_budget_spent(claim->budget)) &&
					 has_plain_job(&scan, bound);
	turn->has_next |= parallel && other_timeout;
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	if (n > 0)
		xact_count(queue, COUNT_READY, -n);
	return n;
}

/*
 * Takes the next jobs of an ordered group, as group_lease_take_turn() does. Returns 0 if the group
 * cannot start a job now. Its ticket is in jobq_internal.delayed then.
 *
 * The ticket of a paused group goes to jobq_internal.delayed too, not to
 * jobq_internal.blocked_group, because the caller has not locked the group. A resume_group() at the
 * same time still sees the ticket in jobq_internal.ready and does nothing. So the ticket would stay
 * in jobq_internal.blocked_group forever. The scheduler moves it there from jobq_internal.delayed,
 * while it has that lock.
 */
int
group_lease_take(GroupClaim *claim, const Ticket *ticket, int capacity, Ticket *jobs)
{
	GroupTurn turn = {.ticket = *ticket};
	int n = group_lease_take_turn(claim, &turn, capacity, jobs);

	if (n == 0)
		group_ticket_delay(claim->queue, &turn.ticket,
						   TIMESTAMP_IS_NOBEGIN(turn.not_before) ? clock_now() + LOCKED_PAUSE
																 : turn.not_before);
	else if (turn.settings.weight > 1 && turn.settings.rate.gap == 0)
	{
		int used = (n + claim->group_batch - 1) / claim->group_batch;
		int64 return_seq = group_turn_next(turn.ticket.seq, turn.turns - used);

		for (int i = 0; i < n; i++)
			jobs[i].return_seq = return_seq;
	}
	return n;
}

/* Returns a group's key, copied to the current memory context. NULL: the group has no row. */
text *
group_lease_key(int64 group_id)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	Snapshot snapshot = store_snapshot();
	text *key = store_group_key(job_group, snapshot, group_id);

	store_snapshot_done(snapshot);
	store_close(job_group);
	return key;
}

/* Finds the ticket of a group in jobq_internal.blocked_group. Returns false if it is not there. */
static bool
find_blocked(StoreTable *table, QueueInfo *queue, const text *key, BlockedGroup *row)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	Snapshot snapshot = store_snapshot();
	ItemPointerData tid;
	int64 id;
	bool found = store_group_find(job_group, snapshot, queue->id, key, &id, &tid) &&
				 store_blocked_group_find(table, snapshot, id, row);

	store_snapshot_done(snapshot);
	store_close(job_group);
	return found;
}

/* Returns true if this dead job blocks its group, or will when this transaction commits. */
bool
group_lease_is_blocked_by(QueueInfo *queue, const text *key, int64 dead_job)
{
	int note = group_note_of_ticket(queue->id, key);
	StoreTable *table;
	BlockedGroup row;
	bool blocked;

	if (note >= 0)
		return NOTE(note)->u.how.dead_job == dead_job;
	table = store_open(TABLE_BLOCKED_GROUP);
	blocked = find_blocked(table, queue, key, &row) && row.blocked && row.dead_job == dead_job;
	store_close(table);
	return blocked;
}

/*
 * Deletes a ticket from jobq_internal.blocked_group, and notes that it returns at commit. Waits for
 * a transaction that has locked the ticket, and returns false if that transaction has deleted it.
 */
static bool
take_blocked(StoreTable *table, QueueInfo *queue, const text *key, BlockedGroup *row)
{
	/* The dead job may return to its place. */
	TicketReturn how = {.from_group_seq = row->blocked ? row->dead_group_seq : row->from_group_seq,
						.lane = LANE_GROUP,
						.clears_alarm = !row->blocked};

	if (store_delete(table, &row->tid, true) != TM_Ok)
		return false;
	xact_count(queue, COUNT_GROUPS_BLOCKED, -1);
	backlog_return_ticket(queue, key, row->group_id, &how);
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
	bool taken;

	if (backlog_unblock(queue, key, dead_job, row))
		return true;
	table = store_open(TABLE_BLOCKED_GROUP);
	taken = find_blocked(table, queue, key, row) && row->blocked &&
			(dead_job == 0 || row->dead_job == dead_job) && take_blocked(table, queue, key, row);
	store_close(table);
	if (taken)
		event_group(queue, EVENT_GROUP_UNBLOCKED, key, row->dead_job);
	return taken;
}

/* Does the same for a paused group. The commit decides by the settings where the ticket belongs. */
bool
group_lease_unpause(QueueInfo *queue, const text *key)
{
	StoreTable *table = store_open(TABLE_BLOCKED_GROUP);
	BlockedGroup row;
	bool taken = find_blocked(table, queue, key, &row) && !row.blocked &&
				 take_blocked(table, queue, key, &row);

	store_close(table);
	return taken;
}

/*
 * Ends a lease that is not written, because all jobs that were taken for it had expired or were
 * deleted by hand. last is the last of these jobs.
 */
void
group_lease_return_unused(QueueInfo *queue, const Ticket *last)
{
	TicketReturn how = {.from_group_seq = last->group_seq + 1,
						.lane = last->lane,
						.may_continue = true,
						.return_seq = last->return_seq};
	text *key = group_lease_key(last->group_id);

	if (key && queue_is_parallel(queue))
		backlog_end_leases(queue, key, last->group_id, 1);
	else if (key)
		backlog_return_ticket(queue, key, last->group_id, &how);
}

void
group_lease_end_begin(GroupLeaseEnd *e, JobTables *tables, QueueInfo *queue, const Lease *lease)
{
	Assert(lease->group_id != 0);

	memset(e, 0, sizeof(*e));
	e->tables = tables;
	e->queue = queue;
	e->lease = lease;
	e->how.from_group_seq = lease->group_seqs[lease->njobs - 1] + 1;
	e->how.lane = lease->lane;
	e->how.may_continue = !lease->draining;
	e->how.return_seq = lease->return_seq;
}

/*
 * Takes the ticket of an ordered group from wherever it is, without waiting. Returns WAITING_NOT if
 * the group is leased or a dead job blocks it.
 */
static WaitingResult
take_ticket(JobTables *tables, QueueInfo *queue, const text *key, Snapshot snapshot, int64 group_id)
{
	StoreTable *ready = store_open_once(&tables->ready, TABLE_READY);
	StoreTable *delayed = store_open_once(&tables->delayed, TABLE_DELAYED);
	int note = group_note_of_ticket(queue->id, key);
	WaitingResult result = WAITING_NOT;
	StoreTable *blocked;
	BlockedGroup row;
	Ticket ticket;

	if (note >= 0 && NOTE(note)->u.how.dead_job == 0)
	{
		group_note_retake(note);
		return WAITING_TAKEN;
	}
	if (store_ticket_of_group(TABLE_READY, ready, snapshot, group_id, &ticket))
	{
		xact_reserve();
		if (!store_take(ready, &ticket.tid, snapshot))
			return WAITING_BUSY;
		xact_took_ready(queue, ticket.lane, ticket.priority, ticket.seq);
		return WAITING_TAKEN;
	}
	if (store_ticket_of_group(TABLE_DELAYED, delayed, snapshot, group_id, &ticket))
		return store_take(delayed, &ticket.tid, snapshot) ? WAITING_TAKEN : WAITING_BUSY;
	blocked = store_open(TABLE_BLOCKED_GROUP);
	if (store_blocked_group_find(blocked, snapshot, group_id, &row) && !row.blocked)
		result = store_take(blocked, &row.tid, snapshot) ? WAITING_TAKEN : WAITING_BUSY;
	if (result == WAITING_TAKEN)
		xact_count(queue, COUNT_GROUPS_BLOCKED, -1);
	store_close(blocked);
	return result;
}

/* Returns true if a job is the first one of its ordered group, and no commit adds one before it. */
static bool
is_first(StoreTable *backlog, QueueInfo *queue, const BacklogRow *row)
{
	int64 bound = group_lock_bound(queue->id, row->group_id);
	Snapshot snapshot = store_snapshot();
	BacklogRow head;
	bool found = store_backlog_head(backlog, snapshot, row->group_id, 0, &head);

	store_snapshot_done(snapshot);
	return found && head.job_id == row->job_id && group_seq_is_before(head.group_seq, bound);
}

/*
 * Takes an ordered group whose first job is this one, as if a worker had taken the job alone, but
 * regardless of pauses and limits, and without writing a lease. snapshot has shown the row of the
 * job. After WAITING_TAKEN, the caller ends the job, and then calls group_lease_end().
 *
 * Returns WAITING_NOT if the job is not the first one of an ordered group, and WAITING_BUSY if
 * another transaction has locked the ticket of the group or the job.
 */
WaitingResult
group_lease_take_head(GroupLeaseEnd *e, JobTables *tables, QueueInfo *queue, Snapshot snapshot,
					  TupleTableSlot *job)
{
	StoreTable *backlog = store_open_once(&tables->backlog, TABLE_GROUP_BACKLOG);
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	text *key = slot_text(job, Anum_job_group_key);
	WaitingResult result;
	Lease *lease;
	BacklogRow row;

	if (key == NULL || queue_is_parallel(queue) ||
		!store_backlog_of_job(backlog, snapshot, job_id, &row) || !is_first(backlog, queue, &row))
		return WAITING_NOT;
	result = take_ticket(tables, queue, key, snapshot, row.group_id);
	if (result != WAITING_TAKEN)
		return result;
	lease = palloc0(sizeof(Lease));
	lease->group_id = row.group_id;
	lease->lane = LANE_GROUP;
	lease->njobs = 1;
	lease->job_ids[0] = job_id;
	lease->attempts[0] = row.attempt + 1;
	lease->group_seqs[0] = row.group_seq;
	group_lease_end_begin(e, tables, queue, lease);
	e->how =
		(TicketReturn){.from_group_seq = row.group_seq, .lane = LANE_GROUP, .clears_alarm = true};
	if (!store_take(backlog, &row.tid, snapshot))
	{
		group_lease_end(e);
		return WAITING_BUSY;
	}
	xact_count(queue, backlog_counter(&row), -1);
	return WAITING_TAKEN;
}

/* Remembers the group key, which is in the row of each job. Call this before you end the job. */
void
group_lease_read_key(GroupLeaseEnd *e, TupleTableSlot *job)
{
	bool isnull;
	Datum datum;

	if (e->key)
		return;
	datum = slot_datum(job, Anum_job_group_key, &isnull);
	/* The row has a key, unless it comes from a damaged dump. */
	e->key = isnull ? group_lease_key(e->lease->group_id) : DatumGetTextPCopy(datum);
	if (e->key == NULL)
		store_damaged_job(DatumGetInt64(slot_value(job, Anum_job_id)),
						  "is part of a group lease but has no group key");
}

/* Notes that the job at a position of the lease keeps its place, so that the ticket finds it. */
static void
keep_place(GroupLeaseEnd *e, int position)
{
	e->how.from_group_seq = Min(e->how.from_group_seq, e->lease->group_seqs[position]);
	e->how.may_continue = false;
}

/*
 * Lets a job wait again, like transition_wait(), but at its place in an ordered group. The group
 * waits with it. In a parallel group, only the job waits, and then joins the end of its priority.
 */
void
group_lease_put_back(GroupLeaseEnd *e, int position, TupleTableSlot *job, int32 attempt,
					 TimestampTz not_before, bool suspended)
{
	Waited place = {.attempt = attempt,
					.visible_at = not_before > e->tables->now ? not_before : DT_NOBEGIN,
					.suspended = suspended,
					.has_group_seq = !queue_is_parallel(e->queue)};

	Assert(position >= 0 && position < e->lease->njobs);

	if (place.has_group_seq)
	{
		place.row.group_id = e->lease->group_id;
		place.row.group_seq = e->lease->group_seqs[position];
		place.row.since = e->tables->now;
		keep_place(e, position);
	}
	take_waiting_return(e->tables, e->queue, job, &place);
}

/*
 * Records a failed attempt of the job that was running, like transition_fail(). If the job will run
 * again, the group waits for it, unless it has used an attempt and the queue's on_retry is pass. If
 * the job is dead, the group is blocked and the result is FAIL_BLOCKED, unless the queue's on_dead
 * is skip.
 */
FailResult
group_lease_fail(GroupLeaseEnd *e, int position, TupleTableSlot *job, const Attempt *attempt,
				 const Failure *failure)
{
	bool stays = !e->queue->pass_on_retry || failure->is_free;
	TimestampTz not_before = DT_NOBEGIN;
	FailResult result;

	group_lease_read_key(e, job);
	result =
		transition_fail(e->tables, e->queue, job, attempt, failure, stays ? &not_before : NULL);
	if (result == FAIL_RETRY && stays)
		group_lease_put_back(e, position, job, attempt->attempt, not_before, false);
	else if (result == FAIL_DEAD && !e->queue->skip_on_dead)
	{
		keep_place(e, position);
		e->how.dead_job = e->lease->job_ids[position];
		e->how.dead_group_seq = e->lease->group_seqs[position];
		return FAIL_BLOCKED;
	}
	return result;
}

/*
 * Returns a job that has not run to the backlog, without counting the attempt. If cancel() was
 * called for the job, cancels it instead, and returns false.
 */
bool
group_lease_return(GroupLeaseEnd *e, int position, TupleTableSlot *job, const Attempt *attempt)
{
	group_lease_read_key(e, job);
	if (leaving_check(e->tables->job, e->lease, position, job))
	{
		Attempt untouched = *attempt;

		untouched.attempt--;
		untouched.uncounted = true;
		(void) transition_finish(e->tables, e->queue, job, OUTCOME_CANCELLED, &untouched);
		return false;
	}
	group_lease_put_back(e, position, job, attempt->attempt - 1, DT_NOBEGIN, false);
	event_job(e->queue, EVENT_WAITING, job, attempt->attempt - 1, EVENT_NO_DELAY, NULL);
	return true;
}

/* Ends the lease. At commit, an ordered group gets its ticket back, and a parallel one room. */
void
group_lease_end(GroupLeaseEnd *e)
{
	/* The lease of group_lease_take_head() was never written and has no token. */
	bool written = e->lease->token != 0;

	if (e->key == NULL)
		e->key = group_lease_key(e->lease->group_id); /* all jobs were deleted by hand */
	if (written && queue_is_parallel(e->queue))
	{
		if (e->key)
			backlog_end_leases(e->queue, e->key, e->lease->group_id, 1);
		return;
	}
	if (written)
		xact_count(e->queue, COUNT_GROUPS_LEASED, -1);
	if (written && e->lease->draining)
		xact_count(e->queue, COUNT_GROUPS_MIGRATING, -1);
	if (e->key)
		backlog_return_ticket(e->queue, e->key, e->lease->group_id, &e->how);
}
