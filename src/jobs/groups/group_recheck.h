/* group_recheck.h: applies new queue settings to groups still waiting under the old settings */
#ifndef JOBQ_GROUP_RECHECK_H
#define JOBQ_GROUP_RECHECK_H

#include "cache/queue_cache.h"
#include "store/store_ticket.h"

/* Special group_id for a recheck request that covers all of a queue's groups */
#define ALL_GROUPS PG_INT64_MAX

extern void group_recheck_all(QueueInfo *queue);
extern void group_recheck_after_commit(QueueInfo *queue);
extern void group_recheck_process_request(QueueInfo *queue, const Ticket *request);

#endif
