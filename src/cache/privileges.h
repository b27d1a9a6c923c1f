/*-------------------------------------------------------------------------
 *
 * privileges.h
 *		The privileges of roles on queues.
 *
 * Privileges are checked in the SQL-callable functions. The internal functions below them do not
 * check, because the scheduler and the executors use those too.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_PRIVILEGES_H
#define JOBQ_PRIVILEGES_H

#include "fmgr.h"

#include "base/compat.h"

#include "cache/queue_cache.h"

/* Privileges on a queue, as bits. */
#define PRIVILEGE_ENQUEUE 0x01
#define PRIVILEGE_CONSUME 0x02
#define PRIVILEGE_MANAGE 0x04
#define PRIVILEGE_READ 0x08
#define PRIVILEGE_OWNER 0x10   /* owner of the queue or database, superuser; includes all others */
#define PRIVILEGE_MONITOR 0x20 /* member of pg_monitor: sees counts and states, but no content */
#define PRIVILEGES_TO_MODIFY (PRIVILEGE_ENQUEUE | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_GRANTABLE (PRIVILEGES_TO_MODIFY | PRIVILEGE_READ)

/*
 * What a role needs one of these privileges for: to read the jobs of a queue, to see its problems
 * and workers, to see that it exists, and to have schedules that enqueue jobs there.
 */
#define PRIVILEGES_TO_READ (PRIVILEGE_READ | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_TO_MONITOR (PRIVILEGES_TO_READ | PRIVILEGE_MONITOR)
#define PRIVILEGES_TO_LIST (PRIVILEGES_GRANTABLE | PRIVILEGE_MONITOR)
#define PRIVILEGES_TO_SCHEDULE (PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE | PRIVILEGE_OWNER)

extern uint32 privileges_for_role(QueueInfo *queue, Oid role);
extern bool privileges_held(QueueInfo *queue, uint32 privileges);
extern bool privileges_held_on_job(QueueInfo *queue, uint32 privileges, const RoleRef *enqueued_by);
extern bool privileges_may_change_job(QueueInfo *queue, int64 id, const RoleRef *enqueued_by,
									  bool allow_enqueuer);
extern bool privileges_held_on_queue_id(int32 queue_id, uint32 privileges);
extern bool privileges_is_admin(void);
extern bool privileges_may_call(const char *function_name, Oid role);
extern bool privileges_may_create_queue(Oid role);
extern QueueInfo *privileges_require_queue(const text *name, uint32 privileges);
extern QueueInfo *privileges_require_queue_arg(FunctionCallInfo fcinfo, int argno,
											   uint32 privileges);
extern void privileges_check_any_queue(const char *function_name, uint32 privileges);
extern uint32 privileges_from_name(const char *privilege);

#endif
