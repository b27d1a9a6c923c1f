/* enqueue_template.h: code shared by enqueue(), open_batch() and enqueue_many() */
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

/* Argument positions, which are the same in enqueue(), open_batch() and enqueue_many(). */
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
	ARG_AFTER, /* enqueue_after_parse_args() needs these three to be consecutive */
	ARG_AFTER_DEAD,
	ARG_BATCH,
	NUM_ENQUEUE_ARGS
};

/*
 * A caller that will also save the job's SQL command sets fcinfo->context to this. Any other job in
 * a queue for one-off commands would have nothing to run.
 */
extern Node enqueue_with_command;

/* Options shared by all the jobs in one enqueue call. */
typedef struct JobTemplate
{
	const char *function_name; /* the SQL function that was called */
	DbSlot *db;
	QueueInfo *queue;
	TimestampTz now;
	TimestampTz visible_at; /* when the jobs become ready; DT_NOEND if pending */
	int16 priority;
	int32 max_attempts;     /* 0 to use the queue's setting */
	TimestampTz expires_at; /* DT_NOEND if there is no TTL */
	text *name;
	Interval *timeout;
	Interval *group_lease;
	OnConflict on_conflict;

	/* Replacing a job can postpone it to at most this many usecs after it was first enqueued. */
	int64 max_delay;
	int64 unique_for; /* in usecs, or 0 if not specified */
	DependencySpec deps;
	TimestampTz run_at;   /* requested start time, even for pending jobs */
	RoleRef *enqueued_by; /* current user, or NULL if that user manages the queue */

	/* If not NULL, an invalid payload or a taken key sets *declined instead of raising an error. */
	bool *declined;
} JobTemplate;

/* Per-job input values. */
typedef struct JobInput
{
	Jsonb *payload;
	Jsonb *headers;   /* NULL if none */
	text *group_key;  /* NULL if ungrouped */
	text *unique_key; /* NULL if none */
	NullableDatum cost;
	int64 id;
	int64 payload_bound; /* upper bound on the payload's size, or 0 if unknown */
	int64 size_bound;    /* upper bound on payload plus headers size, or 0 if unknown */
} JobInput;

extern void enqueue_parse_args(FunctionCallInfo fcinfo, const char *function_name, bool opens_batch,
							   JobTemplate *tmpl);
/*
 * Fast path for the size check. Sets input->size_bound, and returns true if that proves the payload
 * and headers are within the queue's limit, so that the full check can be skipped.
 */
static inline bool
enqueue_precheck_size(const QueueInfo *queue, JobInput *input)
{
	input->payload_bound = json_size_upper_bound(input->payload);
	input->size_bound =
		input->payload_bound + (input->headers ? json_size_upper_bound(input->headers) : 0);
	return input->size_bound < queue->max_payload_bytes && utf8_always_convertible();
}

/* Decline the job and return true, if the caller prefers that to an error. */
static inline bool
enqueue_decline(const JobTemplate *tmpl)
{
	if (tmpl->declined)
		*tmpl->declined = true;
	return tmpl->declined != NULL;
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
