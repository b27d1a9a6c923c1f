/*-------------------------------------------------------------------------
 *
 * handler_limits.c
 *		Applies the timeouts and attempt limits that a worker's handlers declare.
 *
 * A library lists its handlers in every claim, because a transaction pooler gives it no session to
 * register them with. The server has to apply the limits: a worker could neither raise the queue's,
 * nor keep a one-attempt job from repeating after a crash.
 *
 * The limits are stored in the lease. Writing them to the job at the claim would nearly double the
 * WAL per job, and let an old worker's prefetch decide them. The attempt limit reaches the job row
 * only if a run ends without completing; see store_job_mark_left_lease().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "jobs/claims/handler_limits.h"
#include "jobs/transition.h"
#include "store/store.h"

typedef struct DeclaredHandler
{
	const char *queue; /* a name, or a prefix followed by an asterisk */
	const char *name;  /* a job name, or an asterisk */
	int queue_length;
	int name_length;
	Jsonb *options; /* NULL once it has been parsed into the fields below */
	int32 max_attempts;
	int64 timeout;
} DeclaredHandler;

struct HandlerList
{
	text *json;
	List *handlers;
};

/* Return an iterator over a JSON value's fields. Raises 22023 if it is not an object. */
static JsonbIterator *
iterate_object(const JsonbValue *value)
{
	if (value->type != jbvBinary || !JsonContainerIsObject(value->val.binary.data))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("handlers must be a JSON object of queues, job names and limits")));
	return JsonbIteratorInit(value->val.binary.data);
}

static bool
next_field(JsonbIterator **it, JsonbValue *key, JsonbValue *value)
{
	JsonbIteratorToken token;

	while ((token = JsonbIteratorNext(it, key, true)) != WJB_KEY)
		if (token == WJB_DONE)
			return false;
	(void) JsonbIteratorNext(it, value, true);
	return true;
}

/*
 * Parse the "handlers" argument of _dequeue_any(). The result is valid until the next call. A
 * worker always sends the same text, so we cache the last one.
 */
HandlerList *
handler_list_parse(const text *json)
{
	static HandlerList *cached = NULL;
	MemoryContext context;
	MemoryContext oldcontext;
	HandlerList *list;
	JsonbIterator *queues;
	JsonbValue queue;
	JsonbValue value;

	if (cached && text_equals(cached->json, json))
		return cached;
	context = AllocSetContextCreate(CurrentMemoryContext, "jobq handlers", ALLOCSET_SMALL_SIZES);
	oldcontext = MemoryContextSwitchTo(context);
	list = palloc0(sizeof(HandlerList));
	list->json = DatumGetTextPCopy(PointerGetDatum(json));
	JsonbToJsonbValue(
		DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(text_to_cstring(json)))),
		&value);
	for (queues = iterate_object(&value); next_field(&queues, &queue, &value);)
	{
		JsonbValue name;

		for (JsonbIterator *names = iterate_object(&value); next_field(&names, &name, &value);)
		{
			DeclaredHandler *handler = palloc(sizeof(DeclaredHandler));

			(void) iterate_object(&value);
			*handler = (DeclaredHandler) {.queue = queue.val.string.val,
										  .name = name.val.string.val,
										  .queue_length = queue.val.string.len,
										  .name_length = name.val.string.len,
										  .options = JsonbValueToJsonb(&value)};
			list->handlers = lappend(list->handlers, handler);
		}
	}
	MemoryContextSwitchTo(oldcontext);
	if (cached)
		MemoryContextDelete(GetMemoryChunkContext(cached));
	MemoryContextSetParent(context, TopMemoryContext);
	return cached = list;
}

/* Return a field of a JSON object as a string, or NULL if it is missing or null. */
static char *
get_field(Jsonb *object, const char *key)
{
	JsonbValue value;

	if (!JB_ROOT_IS_OBJECT(object) ||
		!getKeyJsonValueFromContainer(&object->root, key, strlen(key), &value) ||
		value.type == jbvNull)
		return NULL;
	return value.type == jbvString ? pnstrdup(value.val.string.val, value.val.string.len)
								   : JsonbToCString(NULL, &JsonbValueToJsonb(&value)->root, 0);
}

static void
read_limits(DeclaredHandler *handler)
{
	const char *attempts = get_field(handler->options, "max_attempts");
	const char *timeout = get_field(handler->options, "timeout");

	handler->max_attempts = attempts ? pg_strtoint32(attempts) : 0;
	if (attempts && (handler->max_attempts < 1 || handler->max_attempts > JOBQ_MAX_ATTEMPTS))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("max_attempts must be between 1 and %d", JOBQ_MAX_ATTEMPTS)));
	if (timeout)
		handler->timeout = interval_to_usecs(
			DatumGetIntervalP(DirectFunctionCall3(interval_in, CStringGetDatum(timeout),
												  ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1))),
			"timeout", 1000, JOBQ_MAX_DELAY_USECS);
	handler->options = NULL;
}

/*
 * Parse a handler's limits. We put that off until the handler has a job, so that an invalid one
 * doesn't stop the worker's other queues. Workers log only an error's message, so that must name
 * the handler.
 */
static void
parse_limits(DeclaredHandler *handler)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		read_limits(handler);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		error->message = psprintf("invalid limit on the handler for \"%.*s\": %s",
								  handler->name_length, handler->name, error->message);
		ReThrowError(error);
	}
	PG_END_TRY();
}

/* Was this job enqueued for a dead job of another queue? A redriven job is its own origin. */
static bool
is_dead_letter_job(const QueueInfo *queue, TupleTableSlot *job)
{
	bool isnull;
	Datum datum = slot_datum(job, Anum_job_headers, &isnull);
	Jsonb *headers = isnull ? NULL : DatumGetJsonbP(datum);
	JsonbValue value;
	Jsonb *origin;
	const char *id;
	const char *name;

	if (!headers || !JB_ROOT_IS_OBJECT(headers) ||
		!getKeyJsonValueFromContainer(&headers->root, ORIGIN_HEADER, strlen(ORIGIN_HEADER), &value))
		return false;
	origin = JsonbValueToJsonb(&value);
	id = get_field(origin, "job_id");
	name = get_field(origin, "queue");
	return id && name && strcmp(name, queue->name) != 0 &&
		   strtoll(id, NULL, 10) != DatumGetInt64(slot_value(job, Anum_job_id));
}

/*
 * Return how well a handler's queue or pattern matches a queue: the length of the pattern,
 * PG_INT16_MAX for the queue itself, or 0 for no match.
 */
static int
match_queue(const DeclaredHandler *handler, const char *queue)
{
	int n = handler->queue_length;

	if (n > 0 && handler->queue[n - 1] == '*')
		return strncmp(handler->queue, queue, n - 1) == 0 ? n : 0;
	return strncmp(handler->queue, queue, n) == 0 && queue[n] == '\0' ? PG_INT16_MAX : 0;
}

/* Return the queue's own handler if it has exactly one, or else NULL. */
static DeclaredHandler *
only_handler(const HandlerList *list, const QueueInfo *queue)
{
	DeclaredHandler *found = NULL;
	ListCell *cell;

	foreach (cell, list->handlers)
	{
		if (match_queue(lfirst(cell), queue->name) != PG_INT16_MAX)
			continue;
		if (found)
			return NULL;
		found = lfirst(cell);
	}
	return found;
}

/*
 * Return the handler that the worker will choose for a job, or NULL. This must agree with the
 * libraries; see "How a handler is chosen" in doc/reference/workers.md.
 */
static DeclaredHandler *
choose_handler(const HandlerList *list, const QueueInfo *queue, TupleTableSlot *job)
{
	const text *job_name = slot_text(job, Anum_job_name);
	const char *name = job_name ? VARDATA_ANY(job_name) : "";
	int name_length = job_name ? VARSIZE_ANY_EXHDR(job_name) : 0;
	DeclaredHandler *best = NULL;
	int best_match = 0;
	ListCell *cell;

	foreach (cell, list->handlers)
	{
		DeclaredHandler *handler = lfirst(cell);
		bool has_name =
			handler->name_length == name_length && memcmp(handler->name, name, name_length) == 0;
		int match;

		if (!has_name && (handler->name_length != 1 || handler->name[0] != '*'))
			continue;
		match = match_queue(handler, queue->name);
		if (match > best_match || (match > 0 && match == best_match && has_name))
		{
			best = handler;
			best_match = match;
		}
	}
	if (best_match < PG_INT16_MAX && is_dead_letter_job(queue, job))
		return only_handler(list, queue);
	return best;
}

/* Return the limits of a lease for this job. "handlers" is NULL if the worker has listed none. */
LeaseLimits
lease_limits_for_job(HandlerList *handlers, const QueueInfo *queue, TupleTableSlot *job)
{
	bool no_timeout;
	Datum timeout = slot_datum(job, Anum_job_timeout, &no_timeout);
	bool no_attempts = job->tts_isnull[Anum_job_max_attempts - 1];
	LeaseLimits limits = {.timeout = no_timeout
										 ? queue->timeout
										 : interval_to_usecs(DatumGetIntervalP(timeout), "timeout",
															 PG_INT64_MIN, PG_INT64_MAX)};
	DeclaredHandler *handler;

	if (!handlers || (!no_timeout && !no_attempts) ||
		!(handler = choose_handler(handlers, queue, job)))
		return limits;
	if (handler->options)
		parse_limits(handler);
	if (no_attempts)
		limits.handler_attempts = handler->max_attempts;
	limits.handler_timeout = no_timeout && handler->timeout > 0;
	if (limits.handler_timeout)
		limits.timeout = handler->timeout;
	return limits;
}
