/*-------------------------------------------------------------------------
 *
 * privileges.h
 *		The rights of roles on queues.
 *
 * Functions that SQL calls check the rights. The functions that they call do not, because the
 * scheduler and the executors use them, too.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_RIGHTS_H
#define JOBQ_RIGHTS_H

#include "jobq.h"

#include "base/compat.h"

#include "cache/queue_cache.h"

/* Rights on a queue, as bits. */
#define RIGHT_ENQUEUE 0x01
#define RIGHT_CONSUME 0x02
#define RIGHT_MANAGE 0x04
#define RIGHT_OWN 0x08     /* owner of the queue or of jobq, superuser; includes all others */
#define RIGHT_MONITOR 0x10 /* member of pg_monitor: may read everything */
#define RIGHTS_GRANTED (RIGHT_ENQUEUE | RIGHT_CONSUME | RIGHT_MANAGE)

/*
 * What a role needs one of these rights for: to read the jobs of a queue, to see that the queue
 * exists, and to have schedules that enqueue jobs there.
 */
#define RIGHTS_READ (RIGHT_CONSUME | RIGHT_MANAGE | RIGHT_MONITOR)
#define RIGHTS_SEE (RIGHTS_GRANTED | RIGHT_MONITOR)
#define RIGHTS_FIRE (RIGHT_ENQUEUE | RIGHT_MANAGE | RIGHT_OWN)

extern uint32 rights_of(QueueInfo *queue, Oid role);
extern bool rights_has(QueueInfo *queue, uint32 rights);
extern bool rights_has_job(QueueInfo *queue, uint32 rights, const text *enqueued_by);
extern bool rights_has_id(int32 queue_id, uint32 rights);
extern bool rights_has_all(void);
extern QueueInfo *rights_queue(const text *name, uint32 rights);
extern QueueInfo *rights_queue_arg(FunctionCallInfo fcinfo, int argno, uint32 rights);
extern uint32 rights_named(const char *privilege);

#endif
