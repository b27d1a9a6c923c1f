/* queues.h: queue lookup, queue name locks and pause records */
#ifndef JOBQ_QUEUES_H
#define JOBQ_QUEUES_H

#include "storage/lockdefs.h"

#include "admin/queue_settings.h"
#include "cache/queue_cache.h"

extern void queue_lock_name(const text *name, LOCKMODE mode);
extern void queue_lock_name_and_grants(const text *name);
extern int32 queue_id_by_name(const text *name);
extern QueueInfo *queue_create_for_commands(const text *name, const QueueSettings *specified,
											QueueCommands commands);
extern void record_pause(int32 queue_id, const text *group_key, const char *actor,
						 const text *reason);
extern void delete_pause_record(int32 queue_id, const text *group_key);

#endif
