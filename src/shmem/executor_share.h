/* executor_share.h: how databases and queues share the executors */
#ifndef JOBQ_EXECUTOR_SHARE_H
#define JOBQ_EXECUTOR_SHARE_H

#include "shmem/shmem.h"

/* How much a queue needs an executor, from the least to the most. */
typedef enum ExecutorUrgency
{
	URGENCY_SCALE_UP,  /* it has some, and could use more */
	URGENCY_PREEMPTED, /* it has none, but was preempted a short time ago */
	URGENCY_STARVED    /* it has none */
} ExecutorUrgency;

extern int executor_share_capacity(QueueSlot *queue);
extern ExecutorUrgency executor_share_urgency(QueueSlot *queue);

/* for the launcher */
extern void executor_share_cancel_request(void);
extern void executor_share_request_slot(Oid db_oid, ExecutorUrgency urgency);

/* for an executor, about its own slot */
extern bool executor_share_assign_queue(int slot, QueueSlot *queue);
extern bool executor_share_maybe_yield(int slot, bool idle);

#endif
