/*-------------------------------------------------------------------------
 *
 * dependency_resolve.c
 *		Makes pending jobs ready, or cancels them, when the jobs that they wait for have ended.
 *
 * dependency_resolve() does this just before the commit of the transaction that has ended the jobs.
 * It also cancels the members of cancelled jobs, since each of the two can cause the other.
 *
 * If several transactions end the dependencies of one job at the same time, none of them sees yet
 * what the others do. But exactly one of them must resolve the job: the one that deletes its last
 * row in jobq_internal.dependency. To find out which one this is, they lock jobs (job_lock.c).
 *
 * A transaction does not know at first which locks it needs, because it has to read the
 * dependents from the table. And it can take them only in ascending order. So it works in
 * rounds. Each round takes a new snapshot, and does as much as its locks allow. If it
 * finds that more locks are needed, the transaction unlocks all of them and locks the larger set.
 * The next round repeats every search, because other transactions may have had the locks in
 * between. When nothing new comes up, release_ready_dependents() makes the jobs ready that have no dependency
 * left.
 *
 * Other commits wait for the locks, so the work of one commit is limited. What exceeds a limit
 * goes into jobq_internal.unresolved, and commits of the scheduler do it (resolve_dependents.c).
 * The scheduler does not wait for locks, and writes such rows for the jobs that it cannot lock.
 *
 * dependencies.md in this directory has the steps of a round, and the rules of this protocol with
 * the reason for each one.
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
#include "transaction/job_lock.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* The limits of one commit. Each allows some tens of milliseconds of work. */
#define MAX_FINISHED_JOBS 10000   /* jobs whose dependents it searches */
#define MAX_UNVERIFIED_JOBS 1000  /* dependencies that it looks up */
#define MAX_DEPENDENTS 1000       /* jobs that it may resolve */
#define MAX_MEMBERS 1000          /* members of cancelled jobs that it looks at */
#define MAX_PARENTS 2000          /* cancelled jobs whose members it searches */
#define MAX_ROWS_PER_COMMIT 10000 /* rows of jobq_internal.dependency that it changes */
#define MAX_JOB_VISITS \
	10000 /* looks at a job in all rounds; after that, a cascade does not continue */
/* The jobs stay locked while groups are written. With more notes on them, all limits are 0. */
#define MAX_GROUP_ACTIONS 2000

/* The id from which on all dependents of a job are meant. */
#define FIRST_JOB_ID 1

/* A job that has ended. Other jobs may wait for it. */
typedef struct FinishedDependency
{
	int64 id;
	int64 min_dependent_id; /* dependents with smaller ids know of the end already */
	int64 resume_id;        /* the first dependent that the last round has left; 0: none */
	int action_index;       /* the note whose outcome is to be kept if the job was named; or -1 */
	JobOutcome outcome;     /* OUTCOME_NONE: the job is live again after a redrive */
	CommandId dead_command_id; /* as in DependencyAction */
	int64 revive_seq;          /* see outcome_record_revival(); 0: never; -1: not looked up yet */
	JobLockMode lock_mode;     /* the lock that the search for its dependents needs */
	bool lock_failed;          /* see defer_busy_jobs() */
} FinishedDependency;

/* A job whose members must be cancelled. */
typedef struct CancelledParent
{
	int64 id;
	int64 resume_id;   /* the last round has reached a limit at this member; 0: it has not */
	int64 cancel_seq;  /* as in DependencyAction */
	bool may_be_batch; /* it can get members while it is not locked exclusively */
} CancelledParent;

/* A member that was cancelled, spared or found locked. */
typedef struct VisitedMember
{
	int64 id;         /* hash key */
	int64 cancel_seq; /* of the latest cancellation that has reached it */
} VisitedMember;

/*
 * A dependency that another transaction has enqueued. It had not completed at the call, but may
 * have ended since.
 */
typedef struct UnverifiedDependency
{
	int64 id;               /* hash key */
	int64 min_dependent_id; /* as in Ended */
	bool has_finished;      /* at the last look; it is in the list "ended" then */
	int finished_index;
	JobLockMode lock_mode;
} UnverifiedDependency;

/* A job that waits for others, or has done so. */
typedef struct DependentJob
{
	int64 id;               /* hash key */
	int64 scan_start_id;    /* a dependency; the search for others begins there */
	int nunprocessed;       /* rows that this round must leave, because the job is not locked */
	AfterDeadPolicy policy; /* see get_after_dead_policy() */
	bool policy_valid;      /* policy is valid in this round */
	bool needs_exclusive;   /* the job must be locked exclusively */
	bool stopped_waiting;   /* the job does not wait any more, so all its rows must be deleted */
	bool row_replaced;      /* this transaction has replaced one of its rows */
	bool batch_closed;      /* the job is a batch that was closed */
	bool member_added;      /* the job is a batch with a new member, so it must still be pending */
	bool lock_failed;       /* see defer_busy_jobs() */
} DependentJob;

SchedulerResolveState scheduler_resolve_state;

/* The jobs that have ended. The list is static, so that it keeps its memory. */
static DeferredList finished_jobs = {NULL, sizeof(FinishedDependency), 0, 0};

#define FINISHED_JOB(i) (&((FinishedDependency *) finished_jobs.items)[i])

/* What dependency_resolve() works with. */
typedef struct ResolveState
{
	HTAB *dependents;
	HTAB *unverified;
	List *parents;
	HTAB *members;       /* NULL without parents */
	int next_action;     /* number of notes read so far */
	int nchanged;        /* number of rows changed so far */
	int nunprocessed;    /* number of rows that this round has left for the next one */
	int ndeferred;       /* number of rows written for resolve_dependents.c */
	int64 nvisits;       /* see MAX_JOB_VISITS */
	JobLockSet locks;    /* of this round */
	bool unlimited;      /* nothing may be left to the scheduler */
	bool defer_all;      /* see MAX_GROUP_ACTIONS */
	bool skipped_locked; /* see defer_busy_jobs() */
	bool converged;      /* no other round is needed */
	JobTables tables;
	StoreTable *dependency;
	StoreTable *member;
	Snapshot snapshot;        /* of this round */
	TupleTableSlot *job_slot; /* for the row of a job */
	StoreTable *unresolved;
	OutcomeLookup lookup;
} ResolveState;

/* Creates a hash table whose keys are ids of jobs. */
static HTAB *
create_job_hash(const char *name, Size entrysize)
{
	HASHCTL ctl = {.keysize = sizeof(int64), .entrysize = entrysize, .hcxt = CurrentMemoryContext};

	return hash_create(name, 64, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Returns true if a dependent is locked: exclusively, or in any mode. */
static bool
has_lock(const ResolveState *state, int64 id, bool exclusively)
{
	return job_locks_cover(&state->locks, id, exclusively ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/* Returns the entry of a dependent. A new entry makes another round necessary. */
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

/* Returns true if an amount of work is below its limit. */
static bool
within_limit(const ResolveState *state, int64 amount, int64 limit)
{
	return state->unlimited || (amount < limit && !state->defer_all);
}

/* Returns true if the commit has an entry for a dependent, or may add one. */
static bool
can_track_dependent(ResolveState *state, int64 id)
{
	return within_limit(state, hash_get_num_entries(state->dependents), MAX_DEPENDENTS) ||
		   hash_search(state->dependents, &id, HASH_FIND, NULL) != NULL;
}

/* Writes a row for resolve_dependents.c. For since, see defer_remaining_work(). */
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
 * Leaves a job to the scheduler: its dependents from the id from_job on, or with 0 the job as a
 * dependent. This needs no lock, because the scheduler takes it when this commit is visible.
 */
static void
defer_resolution(ResolveState *state, int64 id, int64 from_job)
{
	insert_unresolved_row(state, id, from_job, 0);
}

/* Does the same for a job that may have ended. */
static void
defer_unverified(ResolveState *state, int64 id, int64 from_job)
{
	Snapshot snapshot = store_get_snapshot();

	/* This keeps the outcome, which the history may lose before the scheduler looks. */
	(void) outcome_find(&state->lookup, snapshot, id);
	store_release_snapshot(snapshot);
	defer_resolution(state, id, from_job);
}

/*
 * Deletes a row, unless it is locked: by another transaction that has ended the same job, or by
 * hand. Then the scheduler checks the job after this commit, and the result is false.
 */
static bool
delete_dependency_row(ResolveState *state, const DependencyRow *row)
{
	ItemPointerData tid = row->tid;
	TM_Result result = store_delete(state->dependency, &tid, false);

	/* A dead job can end again in the same transaction. The next round sees its new row. */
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

/* Reads the note that a job has ended, whose queue is watched. */
static void
collect_finished_job(ResolveState *state, DependencyAction *action)
{
	QueueInfo *queue = queue_by_id(action->queue_id);
	bool resolve_now = within_limit(state, finished_jobs.nitems, MAX_FINISHED_JOBS) &&
					   within_limit(state, state->nvisits, MAX_JOB_VISITS);
	bool may_lose_outcome = queue == NULL || action->short_retention || dependency_history_deleted;
	/*
	 * Another transaction will ask how the job has ended. If it finds nothing, the job was removed.
	 */
	bool save_outcome =
		action->outcome != OUTCOME_DELETED &&
		(!resolve_now || (may_lose_outcome && dependency_may_be_referenced(action->slot)));

	if (save_outcome)
		outcome_save(&state->lookup.outcome_table, action);
	if (resolve_now)
		add_finished_job(state,
						 (FinishedDependency){.id = action->job_id,
											  .min_dependent_id = FIRST_JOB_ID,
											  .action_index = save_outcome || action->outcome_saved
																  ? -1
																  : state->next_action,
											  .outcome = action->outcome,
											  .dead_command_id = action->dead_command_id,
											  .revive_seq = -1,
											  .lock_mode = JOB_LOCK_FINISH});
	else
		defer_resolution(state, action->job_id, FIRST_JOB_ID);
}

/*
 * Reads the note that a job may have ended. If it has, process_finished_job() finds its dependents.
 *
 * A commit that names the job answers only for its own dependents, so others can name it at the
 * same time. The scheduler stands in for a commit that has ended or named it without a lock.
 */
static void
collect_unverified(ResolveState *state, const DependencyAction *action)
{
	bool has_capacity =
		within_limit(state, hash_get_num_entries(state->unverified), MAX_UNVERIFIED_JOBS);
	JobLockMode mode =
		action->kind == DEP_ACTION_ADD_DEPENDENT ? JOB_LOCK_REFERENCE : JOB_LOCK_EXCLUSIVE;
	bool found;
	UnverifiedDependency *unverified = hash_search(state->unverified, &action->other_job_id,
												   has_capacity ? HASH_ENTER : HASH_FIND, &found);

	/* This covers all dependents from note->job on. */
	if (action->kind == DEP_ACTION_ADD_DEPENDENT &&
		(unverified == NULL || !found || action->job_id < unverified->min_dependent_id))
		outcome_ignore_earlier_failures(action->other_job_id, action->job_id);
	if (unverified == NULL)
		defer_unverified(state, action->other_job_id, action->job_id);
	else if (found)
	{
		unverified->min_dependent_id = Min(unverified->min_dependent_id, action->job_id);
		unverified->lock_mode |= mode;
	}
	else
		*unverified = (UnverifiedDependency){
			.id = action->other_job_id, .min_dependent_id = action->job_id, .lock_mode = mode};
}

/* Deletes the row that keeps a batch open. */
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
 * Reads a note about a dependent. The scheduler cannot check whether a batch has accepted a member,
 * so that is never left to it.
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
	dependent->needs_exclusive |= dependent->stopped_waiting || dependent->batch_closed;
}

/* Has the scheduler cancel the members of a job from an id on, or with 0 the job itself. */
static void
defer_cancellation(int64 id, int64 from_job, int64 cancel_seq)
{
	dependency_defer_cancel(id, from_job, cancel_seq);
	scheduler_request_task(TASK_CANCEL_MEMBERS, DT_NOBEGIN);
}

/* Reads the note that the members of a job must be cancelled. They are younger than the job. */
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
	*parent = (CancelledParent){.id = action->job_id,
								.cancel_seq = action->cancel_seq,
								.may_be_batch = action->other_job_id != 0};
	state->parents = lappend(state->parents, parent);
}

/* Reads the notes that were added since the last round. */
static void
collect_actions(ResolveState *state)
{
	int32 queue_id = 0;
	bool watched = false;

	for (; state->next_action < dependency_actions.nitems; state->next_action++)
	{
		DependencyAction *action = DEPENDENCY_ACTION(state->next_action);

		CHECK_FOR_INTERRUPTS();
		if (action->kind == DEP_ACTION_ADD_DEPENDENT || action->kind == DEP_ACTION_VERIFY_OUTCOME)
			collect_unverified(state, action);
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
 * Cancels the members of a job that no earlier round has seen, as far as the limits allow. *rows
 * counts the rows of jobq_internal.member that this round has read.
 */
static void
cancel_parent_members(ResolveState *state, CancelledParent *parent, int *rows)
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
 * Reads the new notes, and cancels members at all levels. Each round searches again, because a
 * batch can get members between two rounds.
 */
static void
collect_actions_and_cancel(ResolveState *state)
{
	int rows = 0;

	collect_actions(state);
	for (int i = 0; i < list_length(state->parents); i++)
	{
		cancel_parent_members(state, list_nth(state->parents, i), &rows);
		collect_actions(state);
	}
}

/* Leaves to the scheduler what the last round has not reached, or may not have seen. */
static void
defer_remaining_work(ResolveState *state)
{
	for (int i = 0; i < finished_jobs.nitems; i++)
		if (FINISHED_JOB(i)->resume_id != 0)
			defer_resolution(state, FINISHED_JOB(i)->id, FINISHED_JOB(i)->resume_id);
	for (int i = 0; i < list_length(state->parents); i++)
	{
		const CancelledParent *parent = list_nth(state->parents, i);

		/* A member may be joining. The scheduler searches again when it has the lock. */
		if (parent->may_be_batch && !has_lock(state, parent->id, true))
			insert_unresolved_row(state, parent->id, 0, parent->cancel_seq);
		if (parent->resume_id != 0)
			defer_cancellation(parent->id, parent->resume_id, parent->cancel_seq);
	}
}

/* Finds the locks that are needed for everything known by now. */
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
						  dependent->needs_exclusive ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/*
 * Leaves the jobs whose locks the scheduler did not get to a later commit. That repeats all
 * searches for them, so it does not matter what earlier rounds have done. Later rounds skip them.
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
			defer_unverified(state, unverified->id, unverified->min_dependent_id);
		(void) hash_search(state->unverified, &unverified->id, HASH_REMOVE, NULL);
	}
	hash_seq_init(&seq, state->dependents);
	while ((dependent = hash_seq_search(&seq)) != NULL)
	{
		Assert(!dependent->member_added &&
			   !dependent->batch_closed); /* The scheduler changes no batch. */
		if (dependent->lock_failed || has_lock(state, dependent->id, dependent->needs_exclusive))
			continue;
		dependent->lock_failed = true;
		defer_resolution(state, dependent->id, 0);
	}
	state->skipped_locked |= state->ndeferred > old_ndeferred;
}

/* Takes the locks for the next round. A commit that hangs must not stop the scheduler. */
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
 * Finds the ticket of a pending job, and reads its row into res->job. Returns false if the job is
 * not pending any more.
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
 * Clears d->left if the job is pending. It can wait again because of await(). Its rows are new
 * then, and must not be deleted.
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
 * Returns the policy of a pending job. AFTER_DEAD_NONE means that the job is not pending any more,
 * so its rows are left over and must be deleted.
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

/* Replaces a row. For the new values, see Dependency. */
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

/* Returns true if the job has died and was revived while a row waited, unknown to that row. */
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
 * Changes a row after its dependency has ended, by the policy of the dependent. The
 * dependent is locked.
 */
static void
apply_outcome_to_row(ResolveState *state, DependentJob *dependent, const DependencyRow *row,
					 FinishedDependency *finished)
{
	JobOutcome outcome = finished->outcome;
	AfterDeadPolicy policy;

	Assert(has_lock(state, dependent->id, false));

	/* Unless the policy is to wait, the first end counts. */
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
 * Returns true if a row has yet to learn of an end. Only a death can be followed by another end.
 * And a death does not concern the rows that this transaction has written after it, because the job
 * may have been redriven before. slot has the row.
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
 * Goes through the dependents of a job that has ended, as far as the limits allow. scan is used for
 * all ended jobs in turn.
 *
 * The outcome is kept if any job has named this one. Even if that job does not wait any more, it
 * can still ask for it. Without such a job, there are no dependents to search for.
 */
static void
process_finished_job(ResolveState *state, StoreScan *scan, FinishedDependency *finished)
{
	if (!job_locks_cover(&state->locks, finished->id, finished->lock_mode))
		state->converged = false;
	if (finished->action_index >= 0)
	{
		if (!store_is_referenced(state->member, state->snapshot, finished->id))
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
		/* The row of an open batch on itself does not wait for an end. */
		if (row.job_id == row.on_job)
			continue;
		if (finished->outcome == OUTCOME_NONE ? !missed_dead_outcome(state, finished, &row)
											  : !row_needs_outcome(finished, &row, scan->slot))
			continue;
		if (!within_limit(state, state->nchanged + state->nunprocessed, MAX_ROWS_PER_COMMIT) ||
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
		if (has_lock(state, dependent->id, false))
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
 * Looks whether a dependency has ended since the call. Each round repeats this, because a dead job
 * can be redriven and complete between two rounds.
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
	/* A job of which nothing is known never counts as completed. */
	outcome = outcome_find(&state->lookup, state->snapshot, unverified->id) ? state->lookup.outcome
																			: OUTCOME_DELETED;
	revive_seq = store_last_revival(state->snapshot, unverified->id);
	if ((outcome != OUTCOME_NONE || unverified->min_dependent_id < revive_seq) &&
		!unverified->has_finished)
	{
		unverified->finished_index = finished_jobs.nitems;
		unverified->has_finished = true;
		add_finished_job(state,
						 (FinishedDependency){.id = unverified->id,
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

/* Deletes the rows of a job that does not wait any more, as far as the limit allows. */
static void
delete_job_dependencies(ResolveState *state, int64 id)
{
	StoreScan scan;

	store_dependencies_scan(&scan, state->dependency, state->snapshot, id);
	while (store_scan_next(&scan))
	{
		DependencyRow row;

		CHECK_FOR_INTERRUPTS();
		if (!within_limit(state, state->nchanged++, MAX_ROWS_PER_COMMIT))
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
 * Deletes the ticket of a pending job, and reads its row into res->job. Returns false if the job is
 * not pending any more, or if another transaction has locked the ticket. In this case the scheduler
 * checks the job after this commit.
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
	xact_add_count(*queue, ticket_counter(TABLE_DELAYED, ticket), -1);
	return true;
}

typedef enum DependentVerdict
{
	VERDICT_WAIT,
	VERDICT_RUN,
	VERDICT_CANCEL
} DependentVerdict;

/*
 * Decides by its rows what becomes of a pending job. The caller has locked the job
 * exclusively, and taken the snapshot after that. With closes, its batch counts as closed.
 *
 * A row also keeps the job waiting if another transaction is just deleting it. That transaction has
 * unlocked the job to lock more of them. It will look at the job again, and resolve it.
 */
static DependentVerdict
evaluate_dependent(ResolveState *state, DependentJob *dependent, Snapshot snapshot,
				   bool batch_closed)
{
	DependentVerdict verdict = VERDICT_RUN;
	StoreScan scan;
	DependencyRow row;

	Assert(has_lock(state, dependent->id, true));

	store_dependencies_scan(&scan, state->dependency, snapshot, dependent->id);
	while (verdict != VERDICT_WAIT && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan.slot, &row);
		if (row.keeps_pending && !(batch_closed && row.on_job == dependent->id))
			verdict = VERDICT_WAIT;
		else if (!row.keeps_pending && get_after_dead_policy(state, dependent) == AFTER_DEAD_CANCEL)
			verdict = VERDICT_CANCEL;
	}
	store_scan_end(&scan);
	return verdict;
}

/*
 * Cancels a pending job if its policy says so. The job is locked exclusively. This is part of a
 * round, because the end of the job can need more locks.
 */
static void
cancel_by_policy(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;
	JobAttempt attempt = {0};
	Snapshot snapshot;
	DependentVerdict verdict;

	Assert(has_lock(state, dependent->id, true));

	if (get_after_dead_policy(state, dependent) != AFTER_DEAD_CANCEL)
		return;
	CommandCounterIncrement();
	snapshot = store_get_snapshot();
	verdict = evaluate_dependent(state, dependent, snapshot, dependent->batch_closed);
	store_release_snapshot(snapshot);
	if (verdict != VERDICT_CANCEL || !remove_pending_ticket(state, dependent->id, &queue, &ticket))
		return;
	attempt.number = ticket.attempt;
	(void) transition_finish(&state->tables, queue, state->job_slot, OUTCOME_CANCELLED, &attempt);
	state->converged = false; /* the end of this job is a new note */
}

/*
 * Looks at one dependent, and cancels it if necessary. If it may have lost its last dependency,
 * marks it as exclusive. The job is then locked exclusively, and release_ready_dependents() decides.
 *
 * Error 55000 if it is a batch to which this transaction has added a member, but that is not
 * pending any more.
 */
static void
check_dependent(ResolveState *state, DependentJob *dependent)
{
	QueueInfo *queue;
	Ticket ticket;

	if (!has_lock(state, dependent->id, dependent->needs_exclusive))
	{
		/*
		 * If the next round deletes the last row, it needs the lock exclusively. Ask for it now,
		 * to save a round.
		 */
		if (!dependent->needs_exclusive &&
			!store_has_blocking_dependencies(state->dependency, dependent->id,
											 dependent->scan_start_id, dependent->nunprocessed + 1))
			dependent->needs_exclusive = true;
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
	if (!dependent->needs_exclusive &&
		!store_has_blocking_dependencies(state->dependency, dependent->id, dependent->scan_start_id,
										 1))
	{
		dependent->needs_exclusive = true;
		state->converged = state->converged && has_lock(state, dependent->id, true);
	}
	if (dependent->needs_exclusive && has_lock(state, dependent->id, true))
		cancel_by_policy(state, dependent);
}

/*
 * Does one round: looks at everything with a new snapshot, and does what its locks allow.
 * Then res->stable says whether this was all.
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
 * Makes a job ready that has no dependency left, unless a leaving job with its key keeps it
 * pending. If its start time has not come yet, the job is delayed.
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
 * Makes all jobs ready that have no dependency left, in the order of their ids. Before that,
 * deletes the rows of jobs that do not wait any more, and the rows that keep closed batches open.
 *
 * These rows are deleted only now, when the transaction has all its locks and unlocks none of
 * them. Otherwise another transaction could find such a row deleted and leave the job to this one.
 * If this one were then rolled back, no transaction would resolve the job.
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
		/* Whoever has ended the wait between two rounds could not see the rows of this one. */
		dependent->stopped_waiting |= dependent->row_replaced;
		recheck_stopped_waiting(state, dependent);
		if (dependent->stopped_waiting)
			delete_job_dependencies(state, dependent->id);
		else if (dependent->batch_closed)
			close_batch(state, dependent->id);
		if (dependent->needs_exclusive && !dependent->stopped_waiting)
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

/*
 * Does rounds until all necessary locks are held and nothing new comes up, then resolves the
 * jobs.
 */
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
		if (state->converged && state->next_action == dependency_actions.nitems)
			break;
		job_locks_release(&state->locks);
		DEBUG_POINT("depend-looked");
	}
	defer_remaining_work(state);
	release_ready_dependents(state);
	DEBUG_POINT("depend-resolved");
}

/*
 * Returns true if this transaction may have revived a job that has died in it. Only its notes tell
 * of that death to dependents that others have added since, so its commit leaves nothing to the
 * scheduler.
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
 * Resolves the dependents of jobs that the transaction has ended. Called just before the commit.
 * Locks jobs until the transaction is over. With unlimited, leaves nothing to the
 * scheduler, which does not see the rows of a test that is rolled back.
 *
 * Errors: 55P03 if the wait for a lock takes too long; 55000 if a batch to which the transaction
 * has added a member is not pending any more; 0A000 if there is work to do and the transaction is
 * to be prepared.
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
	/* Dependents can be added until the COMMIT PREPARED, and would not learn of the death. */
	if (prepare && has_revived_own_dead_job())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has revived a dead job"),
						errdetail("The transaction marked a job as dead and then redrove or "
								  "completed it."),
						errhint("Use a regular COMMIT instead of two-phase commit.")));
	if (prepare && dependency_can_prepare())
	{
		/* The ends of members would need locks. */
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
	state.unverified = create_job_hash("jobq unsure", sizeof(UnverifiedDependency));
	xact_call_begin(installation_db_slot());
	transition_begin(&state.tables);
	state.dependency = store_open(TABLE_DEPENDENCY);
	state.member = store_open_read(TABLE_MEMBER);
	state.job_slot = store_create_slot(state.tables.job);
	/* The server writes to a table with a TOAST table only while there is a snapshot. */
	toast_snapshot = store_get_snapshot();
	resolve_until_converged(&state);
	scheduler_resolve_state = (SchedulerResolveState){.skipped_locked = state.skipped_locked,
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
