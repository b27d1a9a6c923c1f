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
#define PRIVILEGE_OWN 0x10     /* owner of the queue or database, superuser; includes all others */
#define PRIVILEGE_MONITOR 0x20 /* member of pg_monitor: sees counts and states, but no content */
#define PRIVILEGES_CHANGE (PRIVILEGE_ENQUEUE | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_GRANTED (PRIVILEGES_CHANGE | PRIVILEGE_READ)

/*
 * What a role needs one of these privileges for: to read the jobs of a queue, to see its problems
 * and workers, to see that it exists, and to have schedules that enqueue jobs there.
 */
#define PRIVILEGES_READ (PRIVILEGE_READ | PRIVILEGE_CONSUME | PRIVILEGE_MANAGE)
#define PRIVILEGES_WATCH (PRIVILEGES_READ | PRIVILEGE_MONITOR)
#define PRIVILEGES_SEE (PRIVILEGES_GRANTED | PRIVILEGE_MONITOR)
#define PRIVILEGES_FIRE (PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE | PRIVILEGE_OWN)

extern uint32 privileges_of(QueueInfo *queue, Oid role);
extern bool privileges_has(QueueInfo *queue, uint32 privileges);
extern bool privileges_has_job(QueueInfo *queue, uint32 privileges, const RoleRef *enqueued_by);
extern bool privileges_may_change_job(QueueInfo *queue, int64 id, const RoleRef *enqueued_by,
									  bool own);
extern bool privileges_has_id(int32 queue_id, uint32 privileges);
extern bool privileges_has_all(void);
extern bool privileges_may_call(const char *function_name, Oid role);
extern bool privileges_may_create(Oid role);
extern QueueInfo *privileges_queue(const text *name, uint32 privileges);
extern QueueInfo *privileges_queue_arg(FunctionCallInfo fcinfo, int argno, uint32 privileges);
extern void privileges_check_any_queue(const char *function_name, uint32 privileges);
extern uint32 privileges_named(const char *privilege);

#endif
