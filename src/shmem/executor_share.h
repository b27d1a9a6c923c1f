/* executor_share.h: fair sharing of executors among databases and queues */
#ifndef JOBQ_EXECUTOR_SHARE_H
#define JOBQ_EXECUTOR_SHARE_H

#include "shmem/shmem.h"

/* How urgently a queue needs an executor, in increasing order. */
typedef enum ExecutorUrgency
{
	URGENCY_SCALE_UP,  /* has executors, but could use more */
	URGENCY_PREEMPTED, /* has no executor, but was recently preempted */
	URGENCY_STARVED    /* has no executor */
} ExecutorUrgency;

extern int executor_share_capacity(QueueSlot *queue);
extern ExecutorUrgency executor_share_urgency(QueueSlot *queue);

/* Called by the launcher */
extern void executor_share_cancel_request(void);
extern void executor_share_request_slot(Oid db_oid, ExecutorUrgency urgency);

/* Called by an executor on its own slot */
extern bool executor_share_assign_queue(int slot, QueueSlot *queue);
extern bool executor_share_maybe_yield(int slot, bool idle);

#endif
