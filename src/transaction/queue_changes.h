/* queue_changes.h: what a transaction notes about a queue, for the files of this directory */
#ifndef JOBQ_QUEUE_CHANGES_H
#define JOBQ_QUEUE_CHANGES_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "shmem/histogram.h"
#include "shmem/shmem.h"
#include "transaction/deferred_list.h"
#include "transaction/wake.h"

/* What a subtransaction has changed in one queue. */
typedef struct QueueChanges
{
	SubTransactionId subid;
	QueueSlot *slot; /* NULL: the queue has none */
	int32 queue_id;
	bool enqueued;    /* the transaction has added jobs */
	bool committing;  /* this transaction is counted in slot->committing */
	bool dropping;    /* the same for slot->dropping */
	bool created;     /* the row of the queue is new */
	bool dropped;     /* the row of the queue is deleted */
	bool notify;      /* the queue sends a NOTIFY for new jobs */
	int32 alert_dead; /* 0: no alert */
	int64 alert_interval;
	TicketCounts ready_tickets; /* tickets that became ready */
	int nreserved;              /* share of this transaction in slot->reserved */
	TimestampTz next_due_at;    /* when the earliest new ticket in delayed is due */
	int64 retrying_job_id; /* the last one that has used its third or a later attempt; 0: none */
	int64 dead_job_id;     /* the last one that has died; 0: none */
	int64 counts[NUM_COUNTERS];
	LocalHistogram
		*histograms[NUM_LATENCY_KINDS]; /* in the memory of the transaction; NULL: none */
} QueueChanges;

/* One for each queue and subtransaction, in the order in which they were made. */
extern DeferredList xact_queue_changes;

/* Returns the note of this subtransaction for a queue. Makes one if there is none. */
extern QueueChanges *xact_get_queue_changes(QueueInfo *queue);

#define QUEUE_CHANGES(i) (&((QueueChanges *) xact_queue_changes.items)[i])

#endif
