/*-------------------------------------------------------------------------
 *
 * privileges.h
 *		Check and cache queue privileges.
 *
 * Privileges are checked by the SQL-callable functions. Lower-level functions don't check them,
 * because they are shared with the scheduler and the executors.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_PRIVILEGES_H
#define JOBQ_PRIVILEGES_H

#include "fmgr.h"

#include "base/compat.h"

#include "cache/queue_cache.h"

/* Queue privilege bits. */
#define PRIVILEGE_ENQUEUE 0x01
#define PRIVILEGE_CONSUME 0x02
#define PRIVILEGE_MANAGE 0x04
#define PRIVILEGE_READ 0x08
#define PRIVILEGE_OWNER 0x10   /* queue owner, database owner or superuser; implies the rest */
#define PRIVILEGE_MONITOR 0x20 /* pg_monitor: can see counts and states, but not job contents */
#define PRIVILEGES_TO_MODIFY (PRIVILEGE_ENQUEUE | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_GRANTABLE (PRIVILEGES_TO_MODIFY | PRIVILEGE_READ)

/*
 * A role needs any one of the privileges in a mask to do the following:
 * - PRIVILEGES_TO_READ: read the queue's jobs
 * - PRIVILEGES_TO_MONITOR: see the queue's problems and workers
 * - PRIVILEGES_TO_LIST: see that the queue exists
 * - PRIVILEGES_TO_SCHEDULE: own schedules that enqueue to the queue
 */
#define PRIVILEGES_TO_READ (PRIVILEGE_READ | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_TO_MONITOR (PRIVILEGES_TO_READ | PRIVILEGE_MONITOR)
#define PRIVILEGES_TO_LIST (PRIVILEGES_GRANTABLE | PRIVILEGE_MONITOR)
#define PRIVILEGES_TO_SCHEDULE (PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE | PRIVILEGE_OWNER)

extern uint32 privileges_roles_generation(void);
extern uint32 privileges_for_role(QueueInfo *queue, Oid role);
extern bool privileges_held(QueueInfo *queue, uint32 privileges);
extern bool privileges_held_on_job(QueueInfo *queue, uint32 privileges, const RoleRef *enqueued_by);
extern bool privileges_may_change_job(QueueInfo *queue, int64 id, const RoleRef *enqueued_by,
									  bool allow_enqueuer);
extern bool privileges_held_on_queue_id(int32 queue_id, uint32 privileges);
extern bool privileges_is_admin(void);
extern bool privileges_may_call_function(const char *function_name, Oid role);
extern bool privileges_may_create_queue(Oid role);
extern QueueInfo *privileges_require_queue(const text *name, uint32 privileges);
extern QueueInfo *privileges_require_queue_arg(FunctionCallInfo fcinfo, int argno,
											   uint32 privileges);
extern void privileges_require_command_role(QueueInfo *queue, const char *action);
extern void privileges_check_any_queue(const char *function_name, uint32 privileges);
extern uint32 privileges_from_name(const char *privilege);

#endif
