/*-------------------------------------------------------------------------
 *
 * dependency_resolve.c
 *		Making pending jobs ready, or cancelling them, once their dependencies have finished.
 *
 * dependency_resolve() runs at pre-commit in the transaction that finished the dependencies. It
 * also cancels the members of cancelled jobs, since either operation can trigger the other.
 *
 * When concurrent transactions finish dependencies of the same job, they can't see each other's
 * changes, yet exactly one must make the job ready or cancel it. Whichever transaction deletes the
 * job's last jobq_internal.dependency row does so. They coordinate using job locks (job_lock.c).
 *
 * Those locks must be acquired in ascending order, but we don't know which we need until we have
 * read the dependents. We therefore work in rounds. Each round takes a new snapshot and does
 * whatever its locks permit. If more locks are needed, we release them all and acquire the larger
 * set. Other transactions may get in between, so the next round repeats every scan. Once a round
 * finds nothing new, release_ready_dependents() makes each job ready if it has no dependencies
 * left.
 *
 * Since our locks block other commits, we limit the work per commit. Any excess is recorded in
 * jobq_internal.unresolved for the scheduler (resolve_dependents.c). The scheduler doesn't wait for
 * job locks, and defers any job it can't lock in the same way.
 *
 * See dependencies.md in this directory for the details of the protocol and its rationale.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/debug.h"
#include "jobs/cancel.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_action.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "jobs/workflows/outcome.h"
#include "store/ids_and_tokens.h"
#include "store/job_outcome.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"
#include "store/store_ticket.h"
#include "transaction/job_lock.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Limits on the work done by one commit. Reaching any one takes a few tens of milliseconds. */
#define MAX_FINISHED_JOBS 10000   /* max finished jobs to scan for dependents */
#define MAX_UNVERIFIED_JOBS 1000  /* max dependencies to look up outcomes for */
#define MAX_DEPENDENTS 1000       /* max dependent jobs to process */
#define MAX_MEMBERS 1000          /* max batch members and children to cancel */
#define MAX_PARENTS 2000          /* max cancelled jobs to scan for members */
#define MAX_ROWS_PER_COMMIT 10000 /* max jobq_internal.dependency rows to modify */
/* Maximum number of jobs examined, summed over all rounds. This limits cascading cancellations. */
#define MAX_JOB_VISITS 10000
/*
 * If a commit has more group actions than this, leave as much dependency work as possible to the
 * scheduler. Otherwise, we would hold our job locks for as long as it takes to apply those actions.
 */
#define MAX_GROUP_ACTIONS 2000

/* Lowest possible job ID, used as a lower bound that matches all dependents */
#define FIRST_JOB_ID 1

/* A finished job that may have dependents */
typedef struct FinishedDependency
{
	int64 id;
	int64 min_dependent_id; /* dependents with lower IDs are already up to date */
	/* If the last round skipped any dependents, this is the ID of the first one; otherwise 0. */
	int64 resume_id;
	/*
	 * Index of the job's DEP_ACTION_JOB_FINISHED entry in dependency_actions. If another job has
	 * referenced this job, we use that entry to save the outcome. -1 means there is nothing to
	 * save.
	 */
	int action_index;
	JobOutcome outcome;        /* OUTCOME_NONE if the job has been redriven */
	CommandId dead_command_id; /* command that marked the job dead, if any */
	/*
	 * If the job was dead and then redriven or completed, this sequence number records when that
	 * last happened (see outcome_record_revival()). It is 0 if it never happened, or -1 if we
	 * haven't checked yet.
	 */
	int64 revive_seq;
	JobLockMode lock_mode; /* lock required to scan the job's dependents */
	bool lock_failed;      /* we couldn't lock the job, and left it for a later transaction */
} FinishedDependency;

/* A cancelled job whose batch members or children must be cancelled too */
typedef struct CancelledParent
{
	int64 id;
	/*
	 * If the last round hit a work limit, this is the ID of the next member to cancel; otherwise 0.
	 */
	int64 resume_id;
	int64 cancel_seq; /* sequence number recording when the cancellation began */
	/* If true, other transactions may add members unless we lock the job exclusively. */
	bool may_be_batch;
} CancelledParent;

/*
 * A batch member or child that we have already processed. We either cancelled it, found that it
 * didn't need cancelling, or left it to the scheduler because it was locked.
 */
typedef struct VisitedMember
{
	int64 id;         /* hash key */
	int64 cancel_seq; /* identifies the latest cancellation that reached this member */
} VisitedMember;

/*
 * A dependency on another transaction's job. The job had not completed when the dependency was
 * added, but may have finished since.
 */
typedef struct UnverifiedDependency
{
	int64 id;               /* hash key */
	int64 min_dependent_id; /* dependents with lower IDs are already up to date */
	bool has_finished;      /* if true, the job is in finished_jobs at finished_index */
	int finished_index;
	JobLockMode lock_mode;
} UnverifiedDependency;

/* A job that is, or was, waiting for dependencies */
typedef struct DependentJob
{
	int64 id; /* hash key */
	/* When searching for dependencies that still block the job, start at this job ID. */
	int64 scan_start_id;
	/* Number of dependency rows that we skipped in this round because we hadn't locked the job */
	int nunprocessed;
	int64 failed_dependency;   /* set by evaluate_dependent() if its verdict is to cancel */
	AfterDeadPolicy policy;    /* cached after_dead policy */
	bool policy_valid;         /* has policy been fetched in this round? */
	bool needs_exclusive_lock; /* the job must be locked exclusively */
	bool stopped_waiting;      /* no longer pending, so delete all its dependency rows */
	bool row_replaced;         /* we have replaced one of its dependency rows */
	bool batch_closed;         /* the job is a batch that was closed */
	/* True if we added a member to this batch, and must verify that the batch is still pending */
	bool member_added;
	bool lock_failed; /* we couldn't lock the job, and left it for a later transaction */
} DependentJob;

SchedulerResolveState scheduler_resolve_state;

/* List of FinishedDependency. It is static so that its memory is reused across transactions. */
static DeferredList finished_jobs = {NULL, sizeof(FinishedDependency), 0, 0};

#define FINISHED_JOB(i) (&((FinishedDependency *) finished_jobs.items)[i])

/* Working state for dependency_resolve() */
typedef struct ResolveState
{
	HTAB *dependents;
	HTAB *unverified;
	List *parents;
	HTAB *members;         /* VisitedMember entries; NULL if parents is empty */
	int next_action_index; /* index of the next dependency action to collect */
	int nchanged;          /* number of dependency rows changed so far */
	int nunprocessed;      /* number of dependency rows postponed to the next round */
	int ndeferred;         /* number of work items left for the scheduler */
	int64 nvisits;         /* number of jobs examined, summed over all rounds */
	JobLockSet locks;      /* locks for the current round */
	bool unlimited;        /* ignore the work limits */
	bool defer_all;        /* leave as much work as possible to the scheduler */
	bool skipped_locked;   /* did we postpone a job because we couldn't lock it? */
	bool converged;        /* true if no further round is needed */
	JobTables tables;
	StoreTable *dependency;
	StoreTable *member;
	Snapshot snapshot;        /* snapshot for the current round */
	TupleTableSlot *job_slot; /* workspace for job rows */
	StoreTable *unresolved;
	OutcomeLookup lookup;
} ResolveState;

/* Create a hash table keyed by job ID. */
static HTAB *
create_job_hash(const char *name, Size entrysize)
{
	HASHCTL ctl = {.keysize = sizeof(int64), .entrysize = entrysize, .hcxt = CurrentMemoryContext};

	return hash_create(name, 64, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Do we hold the job's lock? Any mode will do, unless "exclusively" is true. */
static bool
holds_job_lock(const ResolveState *state, int64 id, bool exclusively)
{
	return job_locks_cover(&state->locks, id, exclusively ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/*
 * Find or create the hash entry for a dependent job. If the entry is new, request another round of
 * resolution to process it.
 */
static DependentJob *
get_dependent(ResolveState *state, int64 id)
{
	bool found;
	DependentJob *dependent = hash_search(state->dependents, &id, HASH_ENTER, &found);

	if (!found)
	{
		memset(dependent, 0, sizeof(*dependent));
		dependent->id = dependent->scan_start_id = id;
		state->converged = false;
	}
	return dependent;
}

/* May we do more work, given the amount done so far and its limit? */
static bool
within_work_limit(const ResolveState *state, int64 amount, int64 limit)
{
	return state->unlimited || (amount < limit && !state->defer_all);
}

/* Is this dependent already tracked, or can we add it without exceeding MAX_DEPENDENTS? */
static bool
can_track_dependent(ResolveState *state, int64 id)
{
	return within_work_limit(state, hash_get_num_entries(state->dependents), MAX_DEPENDENTS) ||
		   hash_search(state->dependents, &id, HASH_FIND, NULL) != NULL;
}

/*
 * Insert a jobq_internal.unresolved row for the scheduler to process (resolve_dependents.c).
 * cancel_seq is nonzero only if a cancelled batch must be rescanned for new members.
 */
static void
insert_unresolved_row(ResolveState *state, int64 id, int64 from_job, int64 cancel_seq)
{
	int64 seq = id_allocate(installation_db_slot());

	store_unresolved_insert(store_ensure_open(&state->unresolved, TABLE_UNRESOLVED), seq, id,
							from_job, false, Min(cancel_seq, seq));
	state->ndeferred++;
	scheduler_request_task(TASK_RESOLVE_DEPENDENTS, DT_NOBEGIN);
}

/*
 * Ask the scheduler to process a job's dependents with IDs >= from_job. If from_job is 0, it checks
 * the job's own dependencies instead. We don't need the job lock, since the scheduler acquires it
 * after our commit becomes visible.
 */
static void
defer_resolution(ResolveState *state, int64 id, int64 from_job)
{
	insert_unresolved_row(state, id, from_job, 0);
}

/* Like defer_resolution(), but for a dependency that may or may not have finished. */
static void
defer_unverified_dependency(ResolveState *state, int64 id, int64 from_job)
{
	Snapshot snapshot = store_get_snapshot();

	/* outcome_find() saves the outcome, in case the history expires before the scheduler runs. */
	(void) outcome_find(&state->lookup, snapshot, id);
	store_release_snapshot(snapshot);
	defer_resolution(state, id, from_job);
}

/*
 * Try to delete a dependency row, and return true on success. The row might be locked by another
 * transaction that finished the same job, or by a user. In that case, we ask the scheduler to
 * recheck after we commit.
 */
static bool
delete_dependency_row(ResolveState *state, const DependencyRow *row)
{
	ItemPointerData tid = row->tid;
	TM_Result result = store_delete(state->dependency, &tid, false);

	/*
	 * If this transaction marked a job dead and then finished it again, we may already have
	 * replaced this row. Run another round to process the new row.
	 */
	if (result == TM_SelfModified)
		state->converged = false;
	else if (result != TM_Ok)
		scheduler_request_task(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
	return result == TM_Ok;
}

static void
add_finished_job(ResolveState *state, FinishedDependency job)
{
	*(FinishedDependency *) deferred_list_append(&finished_jobs) = job;
	state->converged = false;
}

/*
 * Handle a DEP_ACTION_JOB_FINISHED action by adding the job to finished_jobs, so that its
 * dependents get updated. If we have reached a work limit, leave the job to the scheduler instead.
 */
static void
collect_finished_job(ResolveState *state, DependencyAction *action)
{
	QueueInfo *queue = queue_by_id(action->queue_id);
	bool resolve_now = within_work_limit(state, finished_jobs.nitems, MAX_FINISHED_JOBS) &&
					   within_work_limit(state, state->nvisits, MAX_JOB_VISITS);
	bool may_lose_outcome = queue == NULL || action->short_retention || dependency_history_deleted;
	/*
	 * Save the outcome if another transaction may need to look it up. Deletions needn't be saved,
	 * because a job that can't be found is assumed to have been deleted.
	 */
	bool save_outcome =
		action->outcome != OUTCOME_DELETED &&
		(!resolve_now || (may_lose_outcome && dependency_may_be_referenced(action->slot)));

	if (save_outcome)
		outcome_save(&state->lookup.outcome_table, action);
	if (resolve_now)
		add_finished_job(state,
						 (FinishedDependency) {.id = action->job_id,
											   .min_dependent_id = FIRST_JOB_ID,
											   .action_index = save_outcome || action->outcome_saved
																   ? -1
																   : state->next_action_index,
											   .outcome = action->outcome,
											   .dead_command_id = action->dead_command_id,
											   .revive_seq = -1,
											   .lock_mode = JOB_LOCK_FINISH});
	else
		defer_resolution(state, action->job_id, FIRST_JOB_ID);
}

/*
 * Remember to check whether the action's dependency has finished. If it has, process_finished_job()
 * will update its dependents.
 *
 * If we are adding dependents, we only have to update our own, so we use a lock mode that lets
 * other transactions reference the job concurrently. The scheduler needs an exclusive lock, because
 * it is taking over from an earlier commit, which may have finished or referenced the job without
 * locking it.
 */
static void
collect_unverified_dependency(ResolveState *state, const DependencyAction *action)
{
	bool has_capacity =
		within_work_limit(state, hash_get_num_entries(state->unverified), MAX_UNVERIFIED_JOBS);
	JobLockMode mode =
		action->kind == DEP_ACTION_ADD_DEPENDENT ? JOB_LOCK_REFERENCE : JOB_LOCK_EXCLUSIVE;
	bool found;
	UnverifiedDependency *unverified = hash_search(state->unverified, &action->other_job_id,
												   has_capacity ? HASH_ENTER : HASH_FIND, &found);

	/*
	 * The call below handles all our dependents with IDs >= action->job_id, so skip it if we have
	 * already made it with the same or a lower ID.
	 */
	if (action->kind == DEP_ACTION_ADD_DEPENDENT &&
		(unverified == NULL || !found || action->job_id < unverified->min_dependent_id))
		outcome_ignore_earlier_failures(action->other_job_id, action->job_id);
	if (unverified == NULL)
		defer_unverified_dependency(state, action->other_job_id, action->job_id);
	else if (found)
	{
		unverified->min_dependent_id = Min(unverified->min_dependent_id, action->job_id);
		unverified->lock_mode |= mode;
	}
	else
		*unverified = (UnverifiedDependency) {
			.id = action->other_job_id, .min_dependent_id = action->job_id, .lock_mode = mode};
}

/* Close a batch. An open batch depends on itself, so delete that dependency row. */
static void
close_batch(ResolveState *state, int64 id)
{
	Snapshot snapshot = store_get_snapshot();
	DependencyRow row;

	if (store_batch_is_open(state->dependency, snapshot, id, &row))
		(void) delete_dependency_row(state, &row);
	store_release_snapshot(snapshot);
}

/*
 * Record an action in the hash entry for the dependent job that it affects. If we are tracking too
 * many dependents, leave the job to the scheduler instead. DEP_ACTION_ADD_MEMBER is exempt from
 * that limit, because we must verify before committing that the batch still accepts members.
 */
static void
collect_dependent(ResolveState *state, const DependencyAction *action)
{
	DependentJob *dependent;

	if (action->kind != DEP_ACTION_ADD_MEMBER && !can_track_dependent(state, action->job_id))
	{
		if (action->kind == DEP_ACTION_CLOSE_BATCH)
			close_batch(state, action->job_id);
		defer_resolution(state, action->job_id, 0);
		return;
	}
	dependent = get_dependent(state, action->job_id);
	if (action->other_job_id != 0)
		dependent->scan_start_id = action->other_job_id;
	dependent->stopped_waiting |= action->kind == DEP_ACTION_STOP_WAITING;
	dependent->member_added |= action->kind == DEP_ACTION_ADD_MEMBER;
	dependent->batch_closed |= action->kind == DEP_ACTION_CLOSE_BATCH;
	dependent->needs_exclusive_lock |= dependent->stopped_waiting || dependent->batch_closed;
}

/* Call dependency_defer_cancel(), and ask the scheduler to carry out the cancellation. */
static void
defer_cancellation(int64 id, int64 from_job, int64 cancel_seq)
{
	dependency_defer_cancel(id, from_job, cancel_seq);
	scheduler_request_task(TASK_CANCEL_MEMBERS, DT_NOBEGIN);
}

/*
 * Handle a DEP_ACTION_CANCEL_MEMBERS action by adding the job to state->parents. If that list is
 * full, have the scheduler cancel the members instead. It can start at job_id + 1, because members
 * always have higher IDs than their parent.
 */
static void
collect_cancelled_parent(ResolveState *state, const DependencyAction *action)
{
	CancelledParent *parent;

	if (!state->unlimited && list_length(state->parents) >= MAX_PARENTS)
	{
		defer_cancellation(action->job_id, action->job_id + 1, action->cancel_seq);
		return;
	}
	if (state->members == NULL)
		state->members = create_job_hash("jobq members", sizeof(VisitedMember));
	parent = palloc(sizeof(CancelledParent));
	*parent = (CancelledParent) {.id = action->job_id,
								 .cancel_seq = action->cancel_seq,
								 .may_be_batch = action->other_job_id != 0};
	state->parents = lappend(state->parents, parent);
}

/* Add the dependency actions recorded since the last call to our work lists. */
static void
collect_actions(ResolveState *state)
{
	int32 queue_id = 0;
	bool watched = false;

	for (; state->next_action_index < dependency_actions.nitems; state->next_action_index++)
	{
		DependencyAction *action = DEPENDENCY_ACTION(state->next_action_index);

		CHECK_FOR_INTERRUPTS();
		if (action->kind == DEP_ACTION_ADD_DEPENDENT || action->kind == DEP_ACTION_VERIFY_OUTCOME)
			collect_unverified_dependency(state, action);
		else if (action->kind == DEP_ACTION_CANCEL_MEMBERS)
			collect_cancelled_parent(state, action);
		else if (action->kind == DEP_ACTION_JOB_FINISHED)
		{
			if (action->queue_id != queue_id)
				watched = dependency_queue_is_watched(action);
			queue_id = action->queue_id;
			if (watched)
				collect_finished_job(state, action);
		}
		else if (action->kind != DEP_ACTION_JOB_REVIVED)
			collect_dependent(state, action);
	}
}

/*
 * Cancel a job's batch members or children, skipping any that we have already processed. Stop if we
 * reach a work limit. *rows counts the jobq_internal.member rows read in this round.
 */
static void
cancel_members_of_parent(ResolveState *state, CancelledParent *parent, int *rows)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	Snapshot snapshot = store_get_snapshot();
	int64 cutoff_id = cancel_get_cutoff_id(snapshot, parent->id, parent->cancel_seq);
	StoreScan scan;

	parent->resume_id = 0;
	store_members_scan(&scan, member, snapshot, parent->id, parent->id + 1);
	while (parent->resume_id == 0 && store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));
		VisitedMember *seen = hash_search(state->members, &id, HASH_FIND, NULL);

		CHECK_FOR_INTERRUPTS();
		if (id >= cutoff_id)
			break;
		if (seen && seen->cancel_seq >= parent->cancel_seq)
			continue;
		if (!state->unlimited && ((*rows)++ >= MAX_ROWS_PER_COMMIT ||
								  hash_get_num_entries(state->members) >= MAX_MEMBERS))
			parent->resume_id = id;
		else if (!slot_bool(scan.slot, Anum_member_in_after))
		{
			seen = hash_search(state->members, &id, HASH_ENTER, NULL);
			seen->cancel_seq = parent->cancel_seq;
			if (!cancel_member_nowait(&state->tables, state->job_slot, id, parent->cancel_seq))
				defer_cancellation(id, 0, parent->cancel_seq);
		}
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(member);
}

/*
 * Add any new actions to our work lists, and recursively cancel the members of cancelled jobs. We
 * rescan every cancelled job in each round, because a batch can gain members between rounds.
 */
static void
collect_actions_and_cancel(ResolveState *state)
{
	int rows = 0;

	collect_actions(state);
	for (int i = 0; i < list_length(state->parents); i++)
	{
		cancel_members_of_parent(state, list_nth(state->parents, i), &rows);
		collect_actions(state);
	}
}

/* Hand the scheduler any work that the final round didn't get to or might have missed. */
static void
defer_remaining_work(ResolveState *state)
{
	for (int i = 0; i < finished_jobs.nitems; i++)
		if (FINISHED_JOB(i)->resume_id != 0)
			defer_resolution(state, FINISHED_JOB(i)->id, FINISHED_JOB(i)->resume_id);
	for (int i = 0; i < list_length(state->parents); i++)
	{
		const CancelledParent *parent = list_nth(state->parents, i);

		/*
		 * If we haven't locked the batch exclusively, we may have missed a new member. Have the
		 * scheduler lock the batch and scan it again.
		 */
		if (parent->may_be_batch && !holds_job_lock(state, parent->id, true))
			insert_unresolved_row(state, parent->id, 0, parent->cancel_seq);
		if (parent->resume_id != 0)
			defer_cancellation(parent->id, parent->resume_id, parent->cancel_seq);
	}
}

/* Compute the locks needed for all the work collected so far. */
static void
build_lock_set(ResolveState *state)
{
	HASH_SEQ_STATUS seq;
	UnverifiedDependency *unverified;
	DependentJob *dependent;

	for (int i = 0; i < finished_jobs.nitems; i++)
		if (!FINISHED_JOB(i)->lock_failed)
			job_locks_add(&state->locks, FINISHED_JOB(i)->id, FINISHED_JOB(i)->lock_mode);
	hash_seq_init(&seq, state->unverified);
	while ((unverified = hash_seq_search(&seq)) != NULL)
		job_locks_add(&state->locks, unverified->id, unverified->lock_mode);
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
		if (!dependent->lock_failed)
			job_locks_add(&state->locks, dependent->id,
						  dependent->needs_exclusive_lock ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/*
 * If the scheduler failed to lock any jobs, leave them for a later transaction and skip them in our
 * remaining rounds. The later transaction processes each job from scratch, so it doesn't matter if
 * we have already done part of the work.
 */
static void
defer_busy_jobs(ResolveState *state)
{
	int old_ndeferred = state->ndeferred;
	HASH_SEQ_STATUS seq;
	UnverifiedDependency *unverified;
	DependentJob *dependent;

	for (int i = 0; i < finished_jobs.nitems; i++)
	{
		FinishedDependency *finished = FINISHED_JOB(i);

		if (finished->lock_failed ||
			job_locks_cover(&state->locks, finished->id, finished->lock_mode))
			continue;
		finished->lock_failed = true;
		if (finished->action_index >= 0)
			outcome_save(&state->lookup.outcome_table, DEPENDENCY_ACTION(finished->action_index));
		defer_resolution(state, finished->id, finished->min_dependent_id);
	}
	hash_seq_init(&seq, state->unverified);
	while ((unverified = hash_seq_search(&seq)) != NULL)
	{
		if (job_locks_cover(&state->locks, unverified->id, unverified->lock_mode))
			continue;
		if (!unverified->has_finished)
			defer_unverified_dependency(state, unverified->id, unverified->min_dependent_id);
		(void) hash_search(state->unverified, &unverified->id, HASH_REMOVE, NULL);
	}
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
	{
		/* The scheduler never adds to or closes a batch. */
		Assert(!dependent->member_added && !dependent->batch_closed);
		if (dependent->lock_failed ||
			holds_job_lock(state, dependent->id, dependent->needs_exclusive_lock))
			continue;
		dependent->lock_failed = true;
		defer_resolution(state, dependent->id, 0);
	}
	state->skipped_locked |= state->ndeferred > old_ndeferred;
}

/*
 * Acquire the next round's locks. The scheduler normally doesn't wait for them, because a hung
 * commit could block it indefinitely.
 */
static void
lock_jobs(ResolveState *state)
{
	build_lock_set(state);
	if (installation_db_slot()->scheduler_pid == MyProcPid &&
		!scheduler_resolve_state.wait_for_locks)
	{
		job_locks_try_acquire(&state->locks);
		defer_busy_jobs(state);
	}
	else
		job_locks_acquire(&state->locks);
}

/*
 * Fetch a pending job's ticket, and read its row into state->job_slot. Returns false if the job is
 * no longer pending.
 */
static bool
find_pending_job(ResolveState *state, int64 id, QueueInfo **queue, Ticket *ticket)
{
	StoreTable *delayed = store_ensure_open(&state->tables.delayed, TABLE_DELAYED);

	if (!store_job_fetch(state->tables.job, state->snapshot, id, NULL, state->job_slot))
		return false;
	*queue = queue_by_id(DatumGetInt32(slot_value(state->job_slot, Anum_job_queue_id)));
	return *queue &&
		   store_ticket_find(TABLE_DELAYED, delayed, state->snapshot, id, (*queue)->id, 0,
							 ticket) &&
		   TIMESTAMP_IS_NOEND(ticket->visible_at);
}

/*
 * A job that stopped waiting can become pending again by calling await(). If it has, clear
 * dependent->stopped_waiting, because its dependency rows now belong to the new wait and must not
 * be deleted.
 */
static void
recheck_stopped_waiting(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;

	if (dependent->stopped_waiting && find_pending_job(state, dependent->id, &queue, &ticket))
		dependent->stopped_waiting = false;
}

/*
 * Return a dependent's after_dead policy. AFTER_DEAD_NONE means that the job is no longer pending,
 * so its remaining dependency rows are obsolete and should be deleted.
 */
static AfterDeadPolicy
get_after_dead_policy(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;
	bool isnull;
	Datum policy;

	if (!dependent->policy_valid)
	{
		dependent->policy_valid = true;
		dependent->policy = AFTER_DEAD_NONE;
		if (find_pending_job(state, dependent->id, &queue, &ticket))
		{
			policy = slot_datum(state->job_slot, Anum_job_after_dead, &isnull);
			if (!isnull)
				dependent->policy = DatumGetChar(policy);
		}
	}
	return dependent->policy;
}

/*
 * Rewrite a dependency row to record the given outcome. If keeps_pending is true, the row continues
 * to block the dependent job.
 */
static void
replace_dependency_row(ResolveState *state, const DependencyRow *row, JobOutcome outcome,
					   bool keeps_pending)
{
	TupleTableSlot *slot;

	if (!delete_dependency_row(state, row))
		return;
	slot = store_insert_slot(state->dependency, 0);
	store_dependency_fill(slot, row->queue_id, row->job_id, row->on_job, outcome, keeps_pending);
	store_insert(state->dependency, &slot, 1);
}

/*
 * Return true if the dependency became a dead job, but was redriven or completed before that
 * failure was recorded in this row.
 */
static bool
missed_dead_outcome(ResolveState *state, FinishedDependency *finished, const DependencyRow *row)
{
	if (row->outcome != OUTCOME_NONE)
		return false;
	if (finished->revive_seq < 0)
		finished->revive_seq = store_last_revival(state->snapshot, finished->id);
	return row->since < finished->revive_seq;
}

/*
 * A dependency has finished, so update or delete its row according to the dependent's after_dead
 * policy. The caller must hold the dependent's lock.
 */
static void
apply_outcome_to_row(ResolveState *state, DependentJob *dependent, const DependencyRow *row,
					 FinishedDependency *finished)
{
	JobOutcome outcome = finished->outcome;
	AfterDeadPolicy policy;

	Assert(holds_job_lock(state, dependent->id, false));

	/*
	 * If the dependency was dead for a time and this row never recorded that, treat the dependency
	 * as dead. However, with after_dead => 'wait', a later outcome takes precedence.
	 */
	if (missed_dead_outcome(state, finished, row) &&
		(outcome == OUTCOME_NONE || get_after_dead_policy(state, dependent) != AFTER_DEAD_WAIT))
		outcome = OUTCOME_DEAD;
	policy =
		outcome == OUTCOME_COMPLETED ? AFTER_DEAD_NONE : get_after_dead_policy(state, dependent);
	if (policy == AFTER_DEAD_NONE)
		(void) delete_dependency_row(state, row);
	else
	{
		replace_dependency_row(state, row, outcome, policy == AFTER_DEAD_WAIT);
		dependent->row_replaced = true;
	}
}

/*
 * Does this dependency row, read from "slot", need to be updated with the job's outcome?
 *
 * A job's outcome can change only if the job is dead. If we inserted the row after marking the job
 * dead, that failure doesn't apply to the row, because the job may have been redriven in between.
 */
static bool
row_needs_outcome(const FinishedDependency *finished, const DependencyRow *row,
				  TupleTableSlot *slot)
{
	if (!row->keeps_pending)
		return false;
	if (finished->outcome != OUTCOME_DEAD)
		return row->outcome == OUTCOME_NONE || row->outcome == OUTCOME_DEAD ||
			   finished->outcome == OUTCOME_COMPLETED;
	return row->outcome == OUTCOME_NONE &&
		   !slot_inserted_after_command(slot, finished->dead_command_id);
}

/*
 * Update a finished job's dependents, subject to the work limits. "scan" is reused across calls.
 *
 * If the job has ever been referenced as a dependency, also save its outcome, because a dependent
 * can ask for the outcome even after it has stopped waiting. If it has never been referenced, it
 * has no dependents, so we skip the scan.
 */
static void
process_finished_job(ResolveState *state, StoreScan *scan, FinishedDependency *finished)
{
	if (!job_locks_cover(&state->locks, finished->id, finished->lock_mode))
		state->converged = false;
	if (finished->action_index >= 0)
	{
		if (!store_job_is_referenced(state->member, state->snapshot, finished->id))
			return;
		outcome_save(&state->lookup.outcome_table, DEPENDENCY_ACTION(finished->action_index));
		finished->action_index = -1;
	}
	store_dependents_rescan(scan, finished->id, finished->min_dependent_id);
	while (store_scan_next(scan))
	{
		DependencyRow row;
		DependentJob *dependent;

		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan->slot, &row);
		/* Skip the self-dependency that marks an open batch. */
		if (row.job_id == row.on_job)
			continue;
		if (finished->outcome == OUTCOME_NONE ? !missed_dead_outcome(state, finished, &row)
											  : !row_needs_outcome(finished, &row, scan->slot))
			continue;
		if (!within_work_limit(state, state->nchanged + state->nunprocessed, MAX_ROWS_PER_COMMIT) ||
			!can_track_dependent(state, row.job_id))
		{
			if (finished->resume_id == 0)
				finished->resume_id = row.job_id;
			return;
		}
		dependent = get_dependent(state, row.job_id);
		dependent->scan_start_id = row.on_job;
		if (dependent->lock_failed && finished->resume_id == 0)
			finished->resume_id = row.job_id;
		if (dependent->stopped_waiting || dependent->lock_failed)
			continue;
		if (holds_job_lock(state, dependent->id, false))
		{
			apply_outcome_to_row(state, dependent, &row, finished);
			state->nchanged++;
		}
		else
		{
			dependent->nunprocessed++;
			state->nunprocessed++;
			state->converged = false;
		}
	}
}

/*
 * Check whether a dependency has finished since it was referenced. We recheck in every round,
 * because a dead job can be redriven and completed between rounds.
 */
static void
verify_dependency(ResolveState *state, UnverifiedDependency *unverified)
{
	JobOutcome outcome;
	int64 revive_seq;

	if (!job_locks_cover(&state->locks, unverified->id, unverified->lock_mode))
	{
		state->converged = false;
		return;
	}
	/* If there is no trace of the job, treat it as deleted rather than completed. */
	outcome = outcome_find(&state->lookup, state->snapshot, unverified->id) ? state->lookup.outcome
																			: OUTCOME_DELETED;
	revive_seq = store_last_revival(state->snapshot, unverified->id);
	if ((outcome != OUTCOME_NONE || unverified->min_dependent_id < revive_seq) &&
		!unverified->has_finished)
	{
		unverified->finished_index = finished_jobs.nitems;
		unverified->has_finished = true;
		add_finished_job(state,
						 (FinishedDependency) {.id = unverified->id,
											   .min_dependent_id = unverified->min_dependent_id,
											   .action_index = -1,
											   .dead_command_id = InvalidCommandId,
											   .lock_mode = unverified->lock_mode});
	}
	if (unverified->has_finished)
	{
		FINISHED_JOB(unverified->finished_index)->outcome = outcome;
		FINISHED_JOB(unverified->finished_index)->revive_seq = revive_seq;
	}
}

/*
 * Delete the dependency rows of a job that has stopped waiting. If we reach the work limit, leave
 * the remaining rows to the scheduler.
 */
static void
delete_job_dependencies(ResolveState *state, int64 id)
{
	StoreScan scan;

	store_dependencies_scan(&scan, state->dependency, state->snapshot, id);
	while (store_scan_next(&scan))
	{
		DependencyRow row;

		CHECK_FOR_INTERRUPTS();
		if (!within_work_limit(state, state->nchanged++, MAX_ROWS_PER_COMMIT))
		{
			defer_resolution(state, id, 0);
			break;
		}
		store_dependency_read(scan.slot, &row);
		(void) delete_dependency_row(state, &row);
	}
	store_scan_end(&scan);
}

/*
 * Delete a pending job's ticket, and read its row into state->job_slot. Returns false if the job is
 * no longer pending or the ticket is locked. In the latter case, the scheduler rechecks the job
 * after we commit.
 */
static bool
remove_pending_ticket(ResolveState *state, int64 id, QueueInfo **queue, Ticket *ticket)
{
	if (!find_pending_job(state, id, queue, ticket))
		return false;
	if (!store_try_delete(state->tables.delayed, &ticket->tid, state->snapshot))
	{
		scheduler_request_task(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
		return false;
	}
	xact_add_to_counter(*queue, ticket_counter(TABLE_DELAYED, ticket), -1);
	return true;
}

typedef enum DependentVerdict
{
	VERDICT_WAIT,
	VERDICT_RUN,
	VERDICT_CANCEL
} DependentVerdict;

/*
 * Decide from its dependency rows whether a pending job should run, be cancelled or keep waiting.
 * The caller must have locked the job exclusively before taking the snapshot. If batch_closed is
 * true, ignore the row that keeps the batch open.
 *
 * If another transaction is deleting a row, we still count the row as blocking. That transaction
 * has temporarily released its job locks, and will recheck the job once it has reacquired them.
 */
static DependentVerdict
evaluate_dependent(ResolveState *state, DependentJob *dependent, Snapshot snapshot,
				   bool batch_closed)
{
	DependentVerdict verdict = VERDICT_RUN;
	StoreScan scan;
	DependencyRow row;

	Assert(holds_job_lock(state, dependent->id, true));

	store_dependencies_scan(&scan, state->dependency, snapshot, dependent->id);
	while (verdict != VERDICT_WAIT && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan.slot, &row);
		if (row.keeps_pending && !(batch_closed && row.on_job == dependent->id))
			verdict = VERDICT_WAIT;
		else if (!row.keeps_pending && get_after_dead_policy(state, dependent) == AFTER_DEAD_CANCEL)
		{
			verdict = VERDICT_CANCEL;
			dependent->failed_dependency = row.on_job;
		}
	}
	store_scan_end(&scan);
	return verdict;
}

/*
 * Cancel a pending job if its after_dead policy requires it. The caller must hold the job's lock
 * exclusively. This can't wait until after the last round, because cancelling the job may require
 * more locks.
 */
static void
cancel_dependent_by_policy(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;
	JobAttempt attempt = {0};
	Snapshot snapshot;
	DependentVerdict verdict;

	Assert(holds_job_lock(state, dependent->id, true));

	if (get_after_dead_policy(state, dependent) != AFTER_DEAD_CANCEL)
		return;
	CommandCounterIncrement();
	snapshot = store_get_snapshot();
	verdict = evaluate_dependent(state, dependent, snapshot, dependent->batch_closed);
	store_release_snapshot(snapshot);
	if (verdict != VERDICT_CANCEL || !remove_pending_ticket(state, dependent->id, &queue, &ticket))
		return;
	attempt.number = ticket.attempt;
	attempt.failed_dependency = dependent->failed_dependency;
	(void) transition_finish(&state->tables, queue, state->job_slot, OUTCOME_CANCELLED, &attempt);
	state->converged = false; /* the cancellation added a new action */
}

/*
 * Check one dependent job, and cancel it if its after_dead policy requires that. If the job might
 * have no dependencies left, set needs_exclusive_lock, so that release_ready_dependents() can make
 * the final decision under an exclusive lock.
 *
 * Raises 55000 if we have added a member to a batch that is no longer pending.
 */
static void
check_dependent(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;

	if (!holds_job_lock(state, dependent->id, dependent->needs_exclusive_lock))
	{
		/*
		 * If the next round is going to delete the last blocking row, we'll need an exclusive lock.
		 * Request it now to save a round.
		 */
		if (!dependent->needs_exclusive_lock &&
			!store_has_blocking_dependencies(state->dependency, dependent->id,
											 dependent->scan_start_id, dependent->nunprocessed + 1))
			dependent->needs_exclusive_lock = true;
		state->converged = false;
		return;
	}
	if (dependent->stopped_waiting)
		return;
	if (dependent->member_added && !find_pending_job(state, dependent->id, &queue, &ticket))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("batch " INT64_FORMAT " is no longer accepting jobs", dependent->id),
						errhint("Add jobs before calling jobq.close_batch(), or from a job in the "
								"batch that is still running.")));
	if (!dependent->needs_exclusive_lock &&
		!store_has_blocking_dependencies(state->dependency, dependent->id, dependent->scan_start_id,
										 1))
	{
		dependent->needs_exclusive_lock = true;
		state->converged = state->converged && holds_job_lock(state, dependent->id, true);
	}
	if (dependent->needs_exclusive_lock && holds_job_lock(state, dependent->id, true))
		cancel_dependent_by_policy(state, dependent);
}

/*
 * Run one round: recheck everything with a new snapshot, and do whatever our locks permit. Sets
 * state->converged if no further round is needed.
 */
static void
run_resolve_round(ResolveState *state)
{
	HASH_SEQ_STATUS seq;
	StoreScan scan;
	UnverifiedDependency *unverified;
	DependentJob *dependent;

	CommandCounterIncrement();
	state->converged = true;
	state->nunprocessed = 0;
	collect_actions_and_cancel(state);
	state->nvisits += finished_jobs.nitems + hash_get_num_entries(state->dependents);
	state->snapshot = store_get_snapshot();
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
	{
		dependent->nunprocessed = 0;
		dependent->policy_valid = false;
		recheck_stopped_waiting(state, dependent);
	}
	hash_seq_init(&seq, state->unverified);
	while ((unverified = hash_seq_search(&seq)) != NULL)
		verify_dependency(state, unverified);
	store_dependents_scan(&scan, state->dependency, state->snapshot, 0);
	for (int i = 0; i < finished_jobs.nitems; i++)
	{
		FINISHED_JOB(i)->resume_id = 0;
		if (!FINISHED_JOB(i)->lock_failed &&
			(FINISHED_JOB(i)->outcome != OUTCOME_NONE || FINISHED_JOB(i)->revive_seq > 0))
			process_finished_job(state, &scan, FINISHED_JOB(i));
	}
	store_scan_end(&scan);
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
		if (!dependent->lock_failed)
			check_dependent(state, dependent);
	store_release_snapshot(state->snapshot);
}

/*
 * Release a pending job whose dependencies have all finished. The job becomes ready, or delayed if
 * its run_at is in the future. It stays pending if it must still wait for the previous owner of its
 * unique key.
 */
static void
make_dependent_ready(ResolveState *state, int64 id)
{
	JobTables *tables = &state->tables;
	QueueInfo *queue;
	Ticket ticket;
	bool isnull;
	Datum run_at;
	TimestampTz start;

	if (!find_pending_job(state, id, &queue, &ticket) ||
		outgoing_job_find_blocker(tables->job, state->snapshot, queue, state->job_slot) != 0 ||
		!remove_pending_ticket(state, id, &queue, &ticket))
		return;
	run_at = slot_datum(state->job_slot, Anum_job_run_at, &isnull);
	start = isnull ? tables->now : Max(DatumGetTimestampTz(run_at), tables->now);
	transition_requeue(tables, queue, state->job_slot, ticket.attempt, start);
	event_emit_job(queue, EVENT_WAITING, state->job_slot, ticket.attempt,
				   start > tables->now ? start - tables->now : EVENT_NO_DELAY, NULL);
}

static int
compare_job_ids(const void *a, const void *b)
{
	int64 x = *(const int64 *) a;
	int64 y = *(const int64 *) b;

	return x < y ? -1 : x > y;
}

/*
 * Let pending jobs run if they have no dependencies left, processing them in ID order. First,
 * though, delete obsolete dependency rows: if a job has stopped waiting, delete all its rows, and
 * if a batch was closed, delete the row that kept it open.
 *
 * Those deletions must wait until we hold our final set of locks. Otherwise, another transaction
 * could see the deletion in progress and leave the job for us to resolve, and if we then aborted,
 * nobody would.
 */
static void
release_ready_dependents(ResolveState *state)
{
	int64 *ids = MemoryContextAllocHuge(
		CurrentMemoryContext, (hash_get_num_entries(state->dependents) + 1) * sizeof(int64));
	HASH_SEQ_STATUS seq;
	DependentJob *dependent;
	int n = 0;

	CommandCounterIncrement();
	state->snapshot = store_get_snapshot();
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
	{
		if (dependent->lock_failed)
			continue;
		/*
		 * Another transaction may have cancelled or started the job while our locks were released.
		 * If so, it couldn't see the dependency rows that we rewrote, so we must delete them.
		 */
		dependent->stopped_waiting |= dependent->row_replaced;
		recheck_stopped_waiting(state, dependent);
		if (dependent->stopped_waiting)
			delete_job_dependencies(state, dependent->id);
		else if (dependent->batch_closed)
			close_batch(state, dependent->id);
		if (dependent->needs_exclusive_lock && !dependent->stopped_waiting)
			ids[n++] = dependent->id;
	}
	store_release_snapshot(state->snapshot);
	qsort(ids, n, sizeof(int64), compare_job_ids);
	CommandCounterIncrement();
	state->snapshot = store_get_snapshot();
	for (int i = 0; i < n; i++)
		if (evaluate_dependent(state, get_dependent(state, ids[i]), state->snapshot, false) ==
			VERDICT_RUN)
			make_dependent_ready(state, ids[i]);
	store_release_snapshot(state->snapshot);
}

/* Run rounds until we hold all necessary locks and find no new work, then resolve dependents. */
static void
resolve_until_converged(ResolveState *state)
{
	collect_actions_and_cancel(state);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		lock_jobs(state);
		DEBUG_POINT("depend-locked");
		run_resolve_round(state);
		if (state->converged && state->next_action_index == dependency_actions.nitems)
			break;
		job_locks_release(&state->locks);
		DEBUG_POINT("depend-looked");
	}
	defer_remaining_work(state);
	release_ready_dependents(state);
	DEBUG_POINT("depend-resolved");
}

/*
 * Return true if this transaction may have marked a job as dead and then redriven or completed it.
 * Concurrently added dependents must learn that the job was dead, and only our in-memory actions
 * record that, so we can't defer any work to the scheduler.
 */
static bool
has_revived_own_dead_job(void)
{
	for (int i = 0; i < dependency_actions.nitems; i++)
		if (DEPENDENCY_ACTION(i)->kind == DEP_ACTION_JOB_REVIVED)
			return true;
	return false;
}

/*
 * At pre-commit, resolve the dependents of the jobs that this transaction has finished. Job locks
 * are held until end of transaction. Test transactions pass unlimited = true to disable the work
 * limits, since the scheduler will never see their rows.
 *
 * Raises 55P03 on lock timeout, 55000 if we have added a member to a batch that is no longer
 * pending, or 0A000 if "prepare" is true and there is work to do.
 */
void
dependency_resolve(bool prepare, bool unlimited)
{
	MemoryContext context;
	MemoryContext old;
	Snapshot toast_snapshot;
	ResolveState state = {.defer_all = group_actions.nitems > MAX_GROUP_ACTIONS};

	if (dependency_actions.nitems == 0 || dependency_can_skip_resolve())
		return;
	state.unlimited = unlimited || has_revived_own_dead_job();
	/*
	 * If a dependent were added before COMMIT PREPARED, it would never learn that the job had been
	 * dead.
	 */
	if (prepare && has_revived_own_dead_job())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has revived a dead job"),
						errdetail("The transaction marked a job as dead and then redrove or "
								  "completed it."),
						errhint("Use a regular COMMIT instead of two-phase commit.")));
	if (prepare && dependency_can_prepare())
	{
		/* Cancelling members would require job locks, so leave that to the scheduler. */
		for (int i = 0; i < dependency_actions.nitems; i++)
			if (DEPENDENCY_ACTION(i)->kind == DEP_ACTION_CANCEL_MEMBERS)
				defer_cancellation(DEPENDENCY_ACTION(i)->job_id, DEPENDENCY_ACTION(i)->job_id + 1,
								   DEPENDENCY_ACTION(i)->cancel_seq);
		return;
	}
	if (prepare)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has changed dependencies"),
						errhint("Use a regular COMMIT instead of two-phase commit.")));
	context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq pre-commit", ALLOCSET_DEFAULT_SIZES);
	old = MemoryContextSwitchTo(context);
	deferred_list_reset(&finished_jobs);
	state.dependents = create_job_hash("jobq dependents", sizeof(DependentJob));
	state.unverified =
		create_job_hash("jobq unverified dependencies", sizeof(UnverifiedDependency));
	xact_call_begin(installation_db_slot());
	transition_begin(&state.tables);
	state.dependency = store_open(TABLE_DEPENDENCY);
	state.member = store_open_read(TABLE_MEMBER);
	state.job_slot = store_create_slot(state.tables.job);
	/* PostgreSQL requires a snapshot when modifying a table that has a TOAST table. */
	toast_snapshot = store_get_snapshot();
	resolve_until_converged(&state);
	scheduler_resolve_state = (SchedulerResolveState) {.skipped_locked = state.skipped_locked,
													   .nchanged = state.nchanged,
													   .ndeferred = state.ndeferred};
	store_release_snapshot(toast_snapshot);
	transition_end(&state.tables);
	ExecDropSingleTupleTableSlot(state.job_slot);
	outcome_lookup_close(&state.lookup);
	store_close(state.unresolved);
	store_close(state.member);
	store_close(state.dependency);
	xact_call_end(true);
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}
