/*-------------------------------------------------------------------------
 *
 * enqueue_sql.c
 *		jobq.enqueue_sql(): runs a SQL command once.
 *
 * Each role has one queue for its one-off commands, which we find by its owner, because roles can
 * be renamed. If a queue's role becomes unconfirmed, its jobs were written for another role.
 * Nothing can confirm it again, so the owner gets a new queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "admin/queues.h"
#include "api/enqueue.h"
#include "api/enqueue_template.h"
#include "cache/handler_cache.h"
#include "cache/spi.h"
#include "commands/command_queue.h"
#include "commands/command_text.h"
#include "transaction/xact.h"

/* The arguments of enqueue() that enqueue_sql() takes after the command, in order. */
static const int enqueue_args[] = {ARG_PAYLOAD, ARG_NAME,       ARG_PRIORITY,     ARG_DELAY,
								   ARG_RUN_AT,  ARG_EXPIRES_IN, ARG_MAX_ATTEMPTS, ARG_TIMEOUT,
								   ARG_COST,    ARG_HEADERS,    ARG_AFTER,        ARG_AFTER_DEAD,
								   ARG_BATCH,   ARG_UNIQUE_KEY};

/* Can the current user's commands go into this queue, which may be NULL? */
static bool
is_usable(QueueInfo *queue)
{
	return command_queue_is_mine(queue, COMMANDS_ONE_OFF) && handler_count(queue) > 0 &&
		   !handler_any_matches(queue, handler_is_unconfirmed);
}

/* Return the current user's queue, or NULL if there is none. */
static QueueInfo *
find_queue_by_owner(Datum role)
{
	static SpiStatement query = {
		.sql = "SELECT q.id::bigint FROM jobq_internal.queue q JOIN jobq_internal.handler h"
			   " ON h.queue_id = q.id WHERE q.commands = 'o' AND h.confirmed AND q.owner = $1"
			   " ORDER BY q.id LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	SpiScope scope;
	QueueInfo *queue;

	spi_begin(&scope);
	queue = spi_run(&query, &role, NULL) ? queue_by_id((int32) spi_int64(0, 1)) : NULL;
	spi_end(&scope);
	return is_usable(queue) ? queue : NULL;
}

/* Create the current user's queue. The caller must have locked the name. */
static QueueInfo *
create_queue(text *name, Datum role)
{
	static SpiStatement insert_handler = {
		.sql = "INSERT INTO jobq_internal.handler (queue_id, name, handler, concurrency, role,"
			   " search_path) VALUES ($1, '*', '', 1024, $2, '')",
		.expected = SPI_OK_INSERT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	QueueInfo *queue = command_queue_create(name, NULL);
	Datum values[] = {Int32GetDatum(queue->id), role};

	(void) spi_run_standalone(&insert_handler, values, NULL);
	return queue;
}

/* Return the current user's queue. A new one is named sql@ROLE, or if that is taken, sql@ROLE#N. */
static QueueInfo *
get_queue(DbSlot *db)
{
	char *user = GetUserNameFromId(GetUserId(), false);
	Datum role = CStringGetTextDatum(user);
	text *name = cstring_to_text(psprintf("sql@%s", user));
	QueueInfo *queue = queue_find(name);

	if (is_usable(queue) || (queue = find_queue_by_owner(role)) != NULL)
		return queue;
	xact_call_begin(db);
	for (int n = 2; queue == NULL; n++)
	{
		if (!queue_name_is_pattern(name) && queue_find(name) == NULL)
		{
			queue_lock_name(name, ExclusiveLock);
			if (queue_find(name) == NULL)
				queue = create_queue(name, role);
		}
		if (queue == NULL && is_usable(queue_find(name)))
			queue = queue_find(name); /* a concurrent call has created it */
		name = cstring_to_text(psprintf("sql@%s#%d", user, n));
	}
	xact_call_end(false);
	return queue;
}

/*
 * enqueue_sql(command, payload, ...): enqueue a job that runs a command as the current role, and
 * return its ID.
 *
 * Errors: those of enqueue(), command_from_arg() and command_queue_create().
 */
PG_FUNCTION_INFO_V1(jobq_enqueue_sql);
Datum
jobq_enqueue_sql(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	DbSlot *db = check_call_allowed("enqueue_sql", CALL_WRITES);
	JobCommand command = command_from_arg(fcinfo, 0);
	QueueInfo *queue = get_queue(db);

	enqueue_init_fcinfo(call);
	call->args[ARG_QUEUE] = (NullableDatum) {.value = CStringGetTextDatum(queue->name)};
	for (int i = 0; i < lengthof(enqueue_args); i++)
		call->args[enqueue_args[i]] = fcinfo->args[i + 1];
	if (call->args[ARG_AFTER_DEAD].isnull)
		call->args[ARG_AFTER_DEAD] = (NullableDatum) {.value = CStringGetTextDatum("cancel")};
	PG_RETURN_INT64(enqueue_command(queue, call, "enqueue_sql", &command));
}
