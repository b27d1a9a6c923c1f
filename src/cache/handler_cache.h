/* handler_cache.h: the functions that run the jobs of a queue */
#ifndef JOBQ_HANDLER_CACHE_H
#define JOBQ_HANDLER_CACHE_H

#include "cache/queue_cache.h"

#define HANDLER_ARGUMENTS_HINT                                             \
	"Declare the handler with a jsonb argument to receive the payload, a " \
	"jobq.delivery argument to receive the whole job, or no arguments."

/* A cached row of the table handler. It is valid until the settings of the queue are read again. */
typedef struct HandlerInfo
{
	char *name;      /* name of the jobs; "*": for all names without a handler of their own */
	uint32 id;       /* hash of the name, which identifies the handler within its queue; never 0 */
	char *signature; /* signature of the function */
	RoleRef *role;
	char *search_path;
	int concurrency;
	int64 timeout;  /* microseconds; 0: none was given */
	bool confirmed; /* false: set_handler() has yet to confirm its role */
} HandlerInfo;

/* The function behind a handler. */
typedef struct HandlerFunction
{
	Oid oid;
	Oid result_type;
	Oid argument_type; /* jsonb, jobq.delivery, or InvalidOid if it has no argument */
} HandlerFunction;

/* How long a run may take. */
typedef struct HandlerTimeLimit
{
	int64 usecs;
	const char *source; /* where the limit comes from, for the error of the attempt */
} HandlerTimeLimit;

extern const HandlerInfo *handler_find(QueueInfo *queue, const char *name);
extern HandlerTimeLimit handler_time_limit(const HandlerInfo *handler, const QueueInfo *queue,
										   int64 job_timeout);
extern int64 handler_max_timeout(QueueInfo *queue);
extern const HandlerInfo *handler_get_nth(QueueInfo *queue, int position);
extern int handler_count(QueueInfo *queue);
extern bool handler_any_matches(QueueInfo *queue, bool (*predicate)(const HandlerInfo *handler));
extern bool handler_is_unconfirmed(const HandlerInfo *handler);
extern Oid handler_resolve_role(const HandlerInfo *handler);
extern HandlerFunction handler_resolve_function(const HandlerInfo *handler, Oid role);
extern HandlerFunction handler_validate_function(Oid oid, Oid role, const char *signature);
extern Oid handler_delivery_type(void);
extern bool handlers_stopped(void);

#endif
