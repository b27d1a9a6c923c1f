/* handler_cache.h: the functions that run the jobs of a queue */
#ifndef JOBQ_HANDLER_CACHE_H
#define JOBQ_HANDLER_CACHE_H

#include "cache/queue_cache.h"

#define HANDLER_ARGUMENTS_HINT                                             \
	"Declare the handler with a jsonb argument to receive the payload, a " \
	"jobq.delivery argument to receive the whole job, or no arguments."

/* A cached row of the table handler. It is valid until the settings of the queue are read again. */
typedef struct Handler
{
	char *name;      /* name of the jobs; "*": for all names without a handler of their own */
	uint32 number;   /* hash of the name, which identifies the handler within its queue; never 0 */
	char *signature; /* signature of the function */
	RoleRef *role;
	char *search_path;
	int concurrency;
	int64 timeout;  /* microseconds; 0: none was given */
	bool confirmed; /* false: set_handler() has yet to confirm its role */
} Handler;

/* The function behind a handler. */
typedef struct HandlerFunction
{
	Oid oid;
	Oid result_type;
	Oid argument_type; /* jsonb, jobq.delivery, or InvalidOid if it has no argument */
} HandlerFunction;

/* How long a run may take. */
typedef struct TimeLimit
{
	int64 usecs;
	const char *setting; /* where the limit comes from, for the error of the attempt */
} TimeLimit;

extern const Handler *handler_find(QueueInfo *queue, const char *name);
extern TimeLimit handler_time_limit(const Handler *handler, const QueueInfo *queue, int64 of_job);
extern int64 handler_longest_timeout(QueueInfo *queue);
extern const Handler *handler_at(QueueInfo *queue, int position);
extern int handler_count(QueueInfo *queue);
extern bool handler_any(QueueInfo *queue, bool (*condition)(const Handler *handler));
extern bool handler_is_unconfirmed(const Handler *handler);
extern Oid handler_role(const Handler *handler);
extern HandlerFunction handler_function(const Handler *handler, Oid role);
extern HandlerFunction handler_check(Oid oid, Oid role, const char *signature);
extern Oid handler_delivery_type(void);
extern bool handlers_stopped(void);

#endif
