/* dependency.h: dependency changes that a transaction defers until commit */
#ifndef JOBQ_DEPENDENCY_H
#define JOBQ_DEPENDENCY_H

#include "cache/queue_cache.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_outcome.h"
#include "transaction/deferred_list.h"

/* Kinds of DependencyAction */
typedef enum DependencyActionKind
{
	/* job_id has finished with the given outcome. */
	DEP_ACTION_JOB_FINISHED,
	/* job_id is no longer pending, so delete its dependency rows. */
	DEP_ACTION_STOP_WAITING,
	/* job_id may have no dependencies left, so check whether it can run. */
	DEP_ACTION_CHECK_READY,
	/* other_job_id may have finished. If so, update its dependents with IDs >= job_id. */
	DEP_ACTION_VERIFY_OUTCOME,
	/* Like DEP_ACTION_VERIFY_OUTCOME, but for dependents that this transaction added. */
	DEP_ACTION_ADD_DEPENDENT,
	/* other_job_id was added to batch job_id, which must still be pending at commit. */
	DEP_ACTION_ADD_MEMBER,
	/* Cancel job_id's batch members or children. other_job_id is 1 if job_id may be a batch. */
	DEP_ACTION_CANCEL_MEMBERS,
	/* Batch job_id was closed. */
	DEP_ACTION_CLOSE_BATCH,
	/* This transaction marked job_id as dead, and then redrove or completed it. */
	DEP_ACTION_JOB_REVIVED
} DependencyActionKind;

/* Special cancel_seq value, meaning that this transaction began the cancellation; see cancel.c */
#define CANCEL_SEQ_CURRENT PG_INT64_MAX

typedef struct DependencyAction
{
	SubTransactionId subid;
	int16 kind;
	/* The fields from here through finished_at are used only by DEP_ACTION_JOB_FINISHED. */
	int16 outcome;
	int32 queue_id;            /* the job's queue */
	CommandId dead_command_id; /* command that marked the job dead, if any */
	bool outcome_saved;        /* already written to jobq_internal.outcome? */
	bool no_history;           /* outcome is final, and the queue keeps no history */
	bool short_retention;      /* the job's row may be deleted within OUTCOME_RETENTION_USECS */
	QueueSlot *slot;           /* the queue's shared memory slot, or NULL */
	TimestampTz finished_at;   /* time of the call that finished the job */
	/*
	 * For DEP_ACTION_CANCEL_MEMBERS, a sequence number that records when the cancellation began. If
	 * a member was redriven after that, it is not cancelled; see cancel.c.
	 */
	int64 cancel_seq;
	int64 job_id;
	union
	{
		int64 other_job_id;
		/*
		 * For DEP_ACTION_JOB_FINISHED, the job's result and error in case we must save them, or
		 * NULL
		 */
		const OutcomeRow *outcome_row;
	};
} DependencyAction;

extern DeferredList dependency_actions;
extern bool dependency_history_deleted;

#define DEPENDENCY_ACTION(i) (&((DependencyAction *) dependency_actions.items)[i])

extern void dependency_record_action(DependencyActionKind kind, int64 job_id, int64 other_job_id);
extern DependencyAction *dependency_record_finished(QueueInfo *queue, int64 job_id,
													JobOutcome outcome);
extern const DependencyAction *dependency_find_finish_action(int64 job_id);

/* Record that a job is no longer waiting for dependencies. No-op if it never had any. */
static inline void
dependency_stop_waiting(TupleTableSlot *job)
{
	bool isnull;

	(void) slot_datum(job, Anum_job_after_dead, &isnull);
	if (!isnull)
		dependency_record_action(DEP_ACTION_STOP_WAITING,
								 DatumGetInt64(slot_value(job, Anum_job_id)), 0);
}

extern void dependency_delete_rows(int64 job_id);
extern void dependency_defer_cancel(int64 job_id, int64 from_job, int64 cancel_seq);
extern void dependency_cancel_members(int64 job_id, bool may_be_batch);
extern void dependency_lock_slots(LOCKMODE mode);
extern void dependency_unlock_slots(LOCKMODE mode);
extern void dependency_watch_queue(QueueInfo *queue, bool wait);
extern uint32 dependency_watch_generation(void);
extern bool dependency_queue_is_watched(const DependencyAction *action);
extern bool dependency_may_be_referenced(QueueSlot *slot);
extern bool dependency_can_skip_resolve(void);
extern bool dependency_can_prepare(void);
extern void dependency_at_commit(void);
extern void dependency_reset(void);

#endif
