/* executor_share.h: how databases and queues share the executors */
#ifndef JOBQ_EXECUTOR_SHARE_H
#define JOBQ_EXECUTOR_SHARE_H

#include "shmem/shmem.h"

/* How much a queue needs an executor, from the least to the most. */
typedef enum ExecutorNeed
{
	NEED_MORE,  /* it has some, and could use more */
	NEED_AGAIN, /* it has none, but was preempted a short time ago */
	NEED_FIRST  /* it has none */
} ExecutorNeed;

extern int executor_share_capacity(QueueSlot *queue);
extern ExecutorNeed executor_share_need(QueueSlot *queue);

/* for the launcher */
extern void executor_share_forget_request(void);
extern void executor_share_ask(Oid db_oid, ExecutorNeed need);

/* for an executor, about its own slot */
extern bool executor_share_take_queue(int slot, QueueSlot *queue);
extern bool executor_share_give_up(int slot, bool idle);

#endif
