/* enqueue_template.h: what enqueue(), open_batch() and enqueue_many() have in common */
#ifndef JOBQ_ENQUEUE_TEMPLATE_H
#define JOBQ_ENQUEUE_TEMPLATE_H

#include "datatype/timestamp.h"
#include "fmgr.h"
#include "utils/jsonb.h"

#include "api/enqueue_after.h"
#include "base/args.h"
#include "base/json_size.h"
#include "base/utf8.h"
#include "cache/queue_cache.h"
#include "jobs/unique_key.h"
#include "store/store.h"

/* The positions of the arguments. They are the same in all three functions. */
enum
{
	ARG_QUEUE,
	ARG_PAYLOAD,
	ARG_NAME,
	ARG_PRIORITY,
	ARG_DELAY,
	ARG_RUN_AT,
	ARG_EXPIRES_IN,
	ARG_MAX_ATTEMPTS,
	ARG_TIMEOUT,
	ARG_COST,
	ARG_HEADERS,
	ARG_GROUP_KEY,
	ARG_GROUP_LEASE,
	ARG_UNIQUE_KEY,
	ARG_UNIQUE_FOR,
	ARG_ON_CONFLICT,
	ARG_MAX_DELAY,
	ARG_AFTER, /* enqueue_after_parse_args() expects the next two behind it */
	ARG_AFTER_DEAD,
	ARG_BATCH,
	NUM_ENQUEUE_ARGS
};

/* What all jobs of a call have in common. */
typedef struct JobTemplate
{
	DbSlot *db;
	QueueInfo *queue;
	TimestampTz now;
	TimestampTz visible_at; /* if not after now, the jobs are ready; DT_NOEND: they are pending */
	int16 priority;
	int32 max_attempts;     /* 0: that of the queue */
	TimestampTz expires_at; /* DT_NOEND: never */
	text *name;
	Interval *timeout;
	Interval *group_lease;
	OnConflict on_conflict;
	int64 max_delay;  /* how long after the first call a job that is replaced must start */
	int64 unique_for; /* 0: not given */
	DependencySpec deps;
	TimestampTz run_at;   /* start time that the caller asked for, also for pending jobs */
	RoleRef *enqueued_by; /* the current user, or NULL if it manages the queue */
} JobTemplate;

/* What is different for each job. */
typedef struct JobInput
{
	Jsonb *payload;
	Jsonb *headers;   /* NULL: none */
	text *group_key;  /* NULL: no group */
	text *unique_key; /* NULL: none */
	NullableDatum cost;
	int64 id;
	int64 size_bound; /* payload and headers together have no more; 0: unknown */
} JobInput;

extern void enqueue_parse_args(FunctionCallInfo fcinfo, const char *function_name, bool opens_batch,
							   JobTemplate *tmpl);
/*
 * Sets input->bytes. Returns true if that shows the payload and the headers to be within the limits
 * of the queue, so that they need no other check.
 */
static inline bool
enqueue_precheck_size(const QueueInfo *queue, JobInput *input)
{
	input->size_bound = json_size_upper_bound(input->payload) +
						(input->headers ? json_size_upper_bound(input->headers) : 0);
	return input->size_bound < queue->max_payload_bytes && utf8_always_convertible();
}

extern void enqueue_fill_job_slot(TupleTableSlot *slot, const JobTemplate *tmpl,
								  const JobInput *input);
extern void enqueue_write_tickets(const JobTemplate *tmpl, StoreTable *table,
								  const JobInput *inputs, TupleTableSlot **jobs, int n);
extern void enqueue_write_ticket_and_deps(const JobTemplate *tmpl, const JobInput *input,
										  TupleTableSlot *row);
extern bool enqueue_key_is_free(const JobTemplate *tmpl, UniqueKeyContext *unique, const text *key,
								int64 *owner_id);
extern void enqueue_check_duplicate(const JobTemplate *tmpl, const UniqueKeyContext *unique,
									const text *key, int64 owner_id);

#endif
