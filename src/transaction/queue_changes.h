/* queue_changes.h: a transaction's deferred per-queue changes (private to this directory) */
#ifndef JOBQ_QUEUE_CHANGES_H
#define JOBQ_QUEUE_CHANGES_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "shmem/histogram.h"
#include "shmem/shmem.h"
#include "transaction/deferred_list.h"
#include "transaction/wake.h"

/* One subtransaction's changes to one queue. */
typedef struct QueueChanges
{
	SubTransactionId subid;
	QueueSlot *slot; /* NULL if the queue has no slot */
	int32 queue_id;
	bool enqueued;    /* did we add jobs? */
	bool committing;  /* did we increment slot->num_enqueue_commits? */
	bool dropping;    /* did we set slot->drop_in_progress? */
	bool created;     /* did we create the queue? */
	bool dropped;     /* did we drop the queue? */
	bool notify;      /* the queue sends a NOTIFY for new jobs */
	int32 alert_dead; /* dead-letter alert threshold, or 0 if disabled */
	int64 alert_interval;
	TicketCounts ready_tickets;    /* tickets that became ready */
	int nreserved;                 /* our share of slot->num_reserved_jobs */
	TimestampTz next_due_at;       /* due time of the earliest new delayed ticket */
	int64 repeated_failure_job_id; /* last job that failed on attempt 3 or later, or 0 */
	int64 dead_job_id;             /* last job marked dead, or 0 */
	int64 counts[NUM_COUNTERS];
	LocalHistogram *histograms[NUM_LATENCY_KINDS]; /* in TopTransactionContext, or NULL */
} QueueChanges;

/* QueueChanges entries for each queue and subtransaction, in creation order. */
extern DeferredList xact_queue_changes;

/* Find or create the current subtransaction's entry for a queue. */
extern QueueChanges *xact_get_queue_changes(QueueInfo *queue);

#define QUEUE_CHANGES(i) (&((QueueChanges *) xact_queue_changes.items)[i])

#endif
