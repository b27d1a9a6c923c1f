/* handler_cache.h: per-session cache of in-database handlers */
#ifndef JOBQ_HANDLER_CACHE_H
#define JOBQ_HANDLER_CACHE_H

#include "cache/queue_cache.h"

#define HANDLER_ARGUMENTS_HINT                                             \
	"Declare the handler with a jsonb argument to receive the payload, a " \
	"jobq.delivery argument to receive the whole job, or no arguments."

/* A cached row of jobq_internal.handler, valid until the queue's settings are reloaded. */
typedef struct HandlerInfo
{
	char *name;      /* job name, or "*" for the queue's default handler */
	uint32 id;       /* hash of name, identifying the handler within its queue; never 0 */
	char *signature; /* function signature, or "" in a command queue */
	RoleRef *role;
	char *search_path;
	int concurrency;
	int64 timeout;  /* in microseconds, or 0 if not set */
	bool confirmed; /* false if set_handler() still has to confirm the role */
	/* For a schedule_sql() command: jobs with lower IDs predate its role, and must not run. */
	int64 first_job;
} HandlerInfo;

/* Columns of jobq_internal.handler. */
enum
{
	Anum_handler_queue_id = 1,
	Anum_handler_name,
	Anum_handler_handler,
	Anum_handler_role,
	Anum_handler_search_path,
	Anum_handler_concurrency,
	Anum_handler_timeout,
	Anum_handler_confirmed,
	Anum_handler_command,
	Anum_handler_defined_by,
	Anum_handler_first_job
};

/* Information needed to call a handler's function. */
typedef struct HandlerFunction
{
	Oid oid;
	Oid result_type;
	Oid argument_type; /* jsonb, jobq.delivery, or InvalidOid if it has no argument */
} HandlerFunction;

/* The time limit for one handler invocation. */
typedef struct HandlerTimeLimit
{
	int64 usecs;
	const char *source; /* the setting that imposed the limit, for error messages */
} HandlerTimeLimit;

extern const HandlerInfo *handler_find(QueueInfo *queue, const char *name);
extern HandlerTimeLimit handler_time_limit(const HandlerInfo *handler, const QueueInfo *queue,
										   int64 job_timeout);
extern int64 handler_max_timeout(QueueInfo *queue);
extern const HandlerInfo *handler_get_nth(QueueInfo *queue, int position);
extern int handler_count(QueueInfo *queue);
extern bool handler_any_matches(QueueInfo *queue, bool (*predicate)(const HandlerInfo *handler));
extern bool handler_is_unscheduled(QueueInfo *queue);
extern bool handler_is_unconfirmed(const HandlerInfo *handler);
extern Oid handler_resolve_role(const HandlerInfo *handler);
extern HandlerFunction handler_resolve_function(const HandlerInfo *handler, Oid role);
extern HandlerFunction handler_validate_function(Oid oid, Oid role, const char *signature);
extern Oid handler_delivery_type(void);
extern bool handlers_stopped(void);

#endif
