/* explain_queue.h: explains queue-wide reasons why jobs are waiting */
#ifndef JOBQ_EXPLAIN_QUEUE_H
#define JOBQ_EXPLAIN_QUEUE_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

/* If a queue hasn't been polled for this long, we assume that it has no worker. */
#define NO_WORKER_THRESHOLD_USECS (60 * USECS_PER_SEC)

/* An idle worker would claim a ready job well within this time. */
#define NO_DEQUEUE_THRESHOLD_USECS (10 * USECS_PER_SEC)

extern void explain_server(ReasonList *list);
extern void explain_pause(ReasonList *list, const QueueInfo *queue);
extern void explain_group_pause(ReasonList *list, int32 queue_id, const char *queue,
								const char *group_key);
extern void explain_group_pause_row(ReasonList *list, const char *queue, const char *group_key,
									uint64 row, int column);
extern void explain_group_cool_down(ReasonList *list, const char *queue, const char *group_key,
									TimestampTz until);
extern void explain_limits(ReasonList *list, QueueInfo *queue, int64 grace_usecs);
extern void explain_executors(ReasonList *list, DbSlot *db, QueueInfo *queue);
extern void explain_workers(ReasonList *list, DbSlot *db, QueueInfo *queue, int64 threshold_usecs);
extern void explain_workers_promptly(ReasonList *list, int first, DbSlot *db, QueueInfo *queue);
extern void explain_backlog(ReasonList *list, const QueueStats *stats);
extern void explain_counts(ReasonList *list, DbSlot *db, QueueInfo *queue);

#endif
