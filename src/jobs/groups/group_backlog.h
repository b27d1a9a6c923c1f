/* group_backlog.h: notes what must happen to groups at the commit */
#ifndef JOBQ_GROUP_BACKLOG_H
#define JOBQ_GROUP_BACKLOG_H

#include "base/lanes.h"
#include "cache/queue_cache.h"
#include "jobs/groups/group_ticket.h"
#include "store/store.h"

extern void backlog_join(QueueInfo *queue, const text *key, const BacklogRow *row);
extern void backlog_put_back(QueueInfo *queue, const text *key, const BacklogRow *row);
extern void backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id,
								  const TicketReturn *how);
extern bool backlog_reclaim_ticket(QueueInfo *queue, GroupChoice groups, Ticket *ticket);
extern bool backlog_has_turn(QueueInfo *queue, GroupChoice groups, int16 *priority);
extern bool backlog_unblock(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row);
extern void backlog_return_used_ticket(QueueInfo *queue, const text *key, const Ticket *ticket);
extern void backlog_end_leases(QueueInfo *queue, const text *key, int64 group_id, int64 leases);
extern void backlog_changed(QueueInfo *queue, const text *key, bool was_ready);
extern void backlog_recheck(QueueInfo *queue, const text *key);
extern bool backlog_forget(int64 job_id, BacklogRow *row);
extern bool backlog_joins(int64 job_id);
extern int backlog_joining(int64 **job_ids);

#endif
