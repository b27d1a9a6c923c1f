/* dependency.h: what a transaction notes about dependencies */
#ifndef JOBQ_DEPENDENCY_H
#define JOBQ_DEPENDENCY_H

#include "cache/queue_cache.h"
#include "store/store.h"
#include "transaction/deferred_list.h"

/* What a note says about its jobs, job and other. */
typedef enum DependencyActionKind
{
	DEP_ACTION_JOB_FINISHED,   /* job has ended: see outcome */
	DEP_ACTION_STOP_WAITING,   /* job does not wait any more, so its rows must be deleted */
	DEP_ACTION_CHECK_READY,    /* job may have no dependency left */
	DEP_ACTION_VERIFY_OUTCOME, /* other may have ended, unknown to its dependents from job on */
	DEP_ACTION_ADD_DEPENDENT, /* the same, but this transaction has added these dependents itself */
	DEP_ACTION_ADD_MEMBER, /* other was added to the batch job, which must still be pending at commit */
	DEP_ACTION_CANCEL_MEMBERS, /* the members of job must be cancelled; other is 1 if it may be a batch */
	DEP_ACTION_CLOSE_BATCH, /* the batch job was closed */
	DEP_ACTION_JOB_REVIVED /* this transaction has written the dead letter of job, and revived it */
} DependencyActionKind;

/* The value of "since" for a cancellation that begins with this commit: see cancel.c. */
#define CANCEL_SEQ_CURRENT PG_INT64_MAX

typedef struct DependencyAction
{
	SubTransactionId subid;
	int16 kind;
	int16 outcome;             /* ENDED */
	int32 queue_id;            /* ENDED: of job */
	CommandId dead_command_id; /* ENDED: the command in which the job has died, if it has */
	bool outcome_saved;        /* ENDED: jobq_internal.outcome has this end already */
	bool no_history;           /* ENDED: the job is final, and its queue does not keep it */
	bool short_retention;      /* ENDED: its row may be gone within OUTCOME_RETENTION_USECS */
	QueueSlot *slot;           /* ENDED: of queue_id. NULL: the queue has none */
	TimestampTz finished_at;   /* ENDED: the time of the call */
	int64 cancel_seq;          /* CANCEL: when the cancellation has begun */
	int64 job_id;
	union
	{
		int64 other_job_id;
		const OutcomeRow *outcome_row; /* ENDED: what to keep; NULL: only what the note says */
	};
} DependencyAction;

extern DeferredList dependency_actions;
extern bool dependency_history_deleted;

#define DEPENDENCY_ACTION(i) (&((DependencyAction *) dependency_actions.items)[i])

extern void dependency_record_action(DependencyActionKind kind, int64 job_id, int64 other_job_id);
extern DependencyAction *dependency_record_finished(QueueInfo *queue, int64 job_id,
													JobOutcome outcome);
extern const DependencyAction *dependency_find_finish_action(int64 job_id);

/* Notes that a job does not wait for others any more. Does nothing if it never did. */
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
