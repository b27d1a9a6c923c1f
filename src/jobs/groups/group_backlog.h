/* group_backlog.h: recording changes to group backlogs and tickets, to be applied at commit */
#ifndef JOBQ_GROUP_BACKLOG_H
#define JOBQ_GROUP_BACKLOG_H

#include "base/lanes.h"
#include "cache/queue_cache.h"
#include "jobs/groups/group_ticket.h"
#include "store/store_group.h"
#include "store/store_ticket.h"

extern void backlog_record_join(QueueInfo *queue, const text *key, const BacklogRow *row);
extern void backlog_restore_job(QueueInfo *queue, const text *key, const BacklogRow *row);
extern void backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id,
								  const GroupTicketReturn *ticket_return);
extern bool backlog_reacquire_ticket(QueueInfo *queue, GroupFilter group_filter, Ticket *ticket);
extern bool backlog_has_turns_left(QueueInfo *queue, GroupFilter group_filter, int16 *priority);
extern bool backlog_unblock_group(QueueInfo *queue, const text *key, int64 dead_job,
								  BlockedGroup *row);
extern void backlog_return_ticket_nowait(QueueInfo *queue, const text *key, const Ticket *ticket);
extern void backlog_release_leases(QueueInfo *queue, const text *key, int64 group_id,
								   int64 nleases);
extern void backlog_record_change(QueueInfo *queue, const text *key, bool was_ready);
extern void backlog_request_recheck(QueueInfo *queue, const text *key);
extern bool backlog_cancel_join(int64 job_id, BacklogRow *row);
extern bool backlog_job_is_joining(int64 job_id);
extern int backlog_get_joining_jobs(int64 **job_ids);

#endif
