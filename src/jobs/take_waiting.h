/* take_waiting.h: removes a waiting job from ready, delayed or its group's backlog */
#ifndef JOBQ_TAKE_WAITING_H
#define JOBQ_TAKE_WAITING_H

#include "cache/queue_cache.h"
#include "jobs/transition.h"
#include "store/store.h"

/* Where a job waited that was taken. */
typedef struct Waited
{
	int32 attempt;          /* number of attempts counted so far */
	TimestampTz visible_at; /* when a delayed job is due; DT_NOEND: pending; DT_NOBEGIN: neither */
	bool suspended;         /* it waited for a signal, or in await() */
	bool has_group_seq;     /* row has the place of the job in the backlog of its group */
	bool joins;             /* it was to join its group at the commit, and row has its turn */
	BacklogRow row;
	Ticket ticket; /* its ticket, if the job was in ready or delayed; seq 0: not in ready */
} Waited;

typedef enum WaitingResult
{
	WAITING_TAKEN, /* this transaction owns the job; the counter of its old state is noted */
	WAITING_BUSY,  /* another transaction has taken or locked the job since the snapshot */
	WAITING_NOT    /* the job is active */
} WaitingResult;

/* take_waiting.c */
extern WaitingResult take_waiting(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								  Snapshot snapshot, bool wait, Waited *w);
extern WaitingResult take_waiting_ticket(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
										 JobqTable which, Snapshot snapshot, bool wait, Waited *w);
extern WaitingResult take_waiting_delayed(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
										  Snapshot snapshot, bool wait, Waited *w);
extern void take_waiting_wake(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Waited *w);
extern void take_waiting_return(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								Waited *w);

#endif
