/* dependency.h: what a transaction notes about dependencies */
#ifndef JOBQ_DEPENDENCY_H
#define JOBQ_DEPENDENCY_H

#include "cache/queue_cache.h"
#include "store/store.h"
#include "transaction/note_list.h"

/* What a note says about its jobs, job and other. */
typedef enum DependencyKind
{
	DEPENDENCY_ENDED,  /* job has ended: see outcome */
	DEPENDENCY_LEFT,   /* job does not wait any more, so its rows must be deleted */
	DEPENDENCY_CHECK,  /* job may have no dependency left */
	DEPENDENCY_UNSURE, /* other may have ended, unknown to its dependents from job on */
	DEPENDENCY_NAMED,  /* the same, but this transaction has added these dependents itself */
	DEPENDENCY_MEMBER, /* other was added to the batch job, which must still be pending at commit */
	DEPENDENCY_CANCEL, /* the members of job must be cancelled; other is 1 if it may be a batch */
	DEPENDENCY_CLOSE,  /* the batch job was closed */
	DEPENDENCY_REVIVED /* this transaction has written the dead letter of job, and revived it */
} DependencyKind;

/* The value of "since" for a cancellation that begins with this commit: see cancel.c. */
#define CANCEL_NOW PG_INT64_MAX

typedef struct DependencyNote
{
	SubTransactionId subid;
	int16 kind;
	int16 outcome;        /* ENDED */
	int32 queue_id;       /* ENDED: of job */
	CommandId died_in;    /* ENDED: the command in which the job has died, if it has */
	bool outcome_kept;    /* ENDED: jobq_internal.outcome has this end already */
	bool no_history;      /* ENDED: the job is final, and its queue does not keep it */
	bool soon_forgotten;  /* ENDED: its row may be gone within OUTCOME_KEPT */
	QueueSlot *slot;      /* ENDED: of queue_id. NULL: the queue has none */
	TimestampTz ended_at; /* ENDED: the time of the call */
	int64 since;          /* CANCEL: when the cancellation has begun */
	int64 job;
	union
	{
		int64 other;
		const OutcomeRow *row; /* ENDED: what to keep; NULL: only what the note says */
	};
} DependencyNote;

extern NoteList dependency_notes;
extern bool dependency_history_deleted;

#define DEPENDENCY_NOTE(i) (&((DependencyNote *) dependency_notes.items)[i])

extern void dependency_note(DependencyKind kind, int64 job, int64 other);
extern DependencyNote *dependency_ended(QueueInfo *queue, int64 job, Outcome outcome);
extern const DependencyNote *dependency_ended_here(int64 job);

/* Notes that a job does not wait for others any more. Does nothing if it never did. */
static inline void
dependency_left(TupleTableSlot *job)
{
	bool isnull;

	(void) slot_datum(job, Anum_job_after_dead, &isnull);
	if (!isnull)
		dependency_note(DEPENDENCY_LEFT, DatumGetInt64(slot_value(job, Anum_job_id)), 0);
}

extern void dependency_delete_rows(int64 job_id);
extern void dependency_cancel_later(int64 job, int64 from_job, int64 since);
extern void dependency_cancel_members(int64 job, bool may_be_batch);
extern void dependency_lock_slots(LOCKMODE mode);
extern void dependency_unlock_slots(LOCKMODE mode);
extern void dependency_watch(QueueInfo *queue, bool wait);
extern uint32 dependency_watches(void);
extern bool dependency_is_watched(const DependencyNote *note);
extern bool dependency_may_be_named(QueueSlot *slot);
extern bool dependency_nothing_to_do(void);
extern bool dependency_may_prepare(void);
extern void dependency_committed(void);
extern void dependency_forget(void);

#endif
