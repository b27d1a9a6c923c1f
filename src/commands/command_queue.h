/* command_queue.h: creates and drops the queues that run SQL commands */
#ifndef JOBQ_COMMAND_QUEUE_H
#define JOBQ_COMMAND_QUEUE_H

#include "base/cron.h"
#include "cache/queue_cache.h"

extern QueueInfo *command_queue_create(text *name, const CronExpr *cron);
extern bool command_queue_is_mine(QueueInfo *queue, QueueCommands kind);
extern List *command_queue_list_unused(TimestampTz now, TimestampTz *next);
extern bool command_queue_drop_if_unused(const text *name);

#endif
