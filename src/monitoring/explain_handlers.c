/*-------------------------------------------------------------------------
 *
 * explain_handlers.c
 *		Diagnose in-database handlers that cannot run.
 *
 * We run the same checks as the executor and report any errors, so a dropped function or revoked
 * privilege shows up before a job fails. We don't offer a ready-made set_handler() call as the fix,
 * because the handler would then run as whichever role executed that call.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"

#include "base/role_session.h"
#include "base/subtransaction.h"
#include "cache/spi.h"
#include "monitoring/explain_handlers.h"

static bool
check_handler(void *handler)
{
	(void) handler_resolve_function(handler, handler_resolve_role(handler));
	return true;
}

static bool
check_command(void *handler)
{
	role_session_check_login(role_ref_oid(((HandlerInfo *) handler)->role));
	return true;
}

/*
 * Return the error that prevents a handler from running, or NULL if there is none. The check runs
 * as the owner of jobq's tables, since the current user may lack USAGE on the function's schema.
 */
static ErrorData *
get_handler_error(const QueueInfo *queue, const HandlerInfo *handler)
{
	SpiScope scope;
	ErrorData *error;

	spi_begin(&scope);
	MemoryContextSwitchTo(scope.caller_context);
	error = subtransaction_try(queue->commands ? check_command : check_handler,
							   unconstify(HandlerInfo *, handler));
	spi_end(&scope);
	return error;
}

/* Report a handler for which every attempt would fail before the function is even called. */
void
explain_handler(ReasonList *list, const QueueInfo *queue, const HandlerInfo *handler)
{
	ErrorData *error = handler->confirmed ? get_handler_error(queue, handler) : NULL;
	Reason *reason;

	if (error == NULL)
		return;
	if (queue->commands)
		reason_add(list, "unusable_handler", "The commands in queue \"%s\" will fail: %s. %s",
				   queue->name, error->message,
				   error->hint ? error->hint : "Define them again as another role.");
	else
		reason_add(list, "unusable_handler",
				   "An in-database handler for queue \"%s\" cannot run, so every attempt will fail:"
				   " %s. %s",
				   queue->name, error->message,
				   error->hint ? error->hint : "Choose another function with jobq.set_handler().");
	reason = &list->reasons[list->count - 1];
	reason->queue = queue->name;
	reason->key = queue->commands ? NULL : pstrdup(handler->signature);
}

/*
 * Call explain_handler() for each of a queue's handlers. Several job names can share a function, so
 * duplicate messages are removed.
 */
void
explain_handlers(ReasonList *list, QueueInfo *queue)
{
	int first = list->count;

	for (int i = 0; i < handler_count(queue); i++)
	{
		int added = list->count;

		CHECK_FOR_INTERRUPTS();
		explain_handler(list, queue, handler_get_nth(queue, i));
		for (int earlier = first; earlier < added && list->count > added; earlier++)
			if (strcmp(list->reasons[earlier].message, list->reasons[added].message) == 0)
				list->count--;
	}
}

/*
 * Report unconfirmed and unusable handlers for the queues in the queue_ids array. Must not be
 * called inside an SPI scope.
 */
void
explain_handler_problems(ReasonList *list, Datum queue_ids)
{
	static SpiStatement unconfirmed = {
		.sql = "SELECT message, queue, function FROM jobq_internal.unconfirmed_handler"
			   " WHERE queue_id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	static SpiStatement with_handlers = {
		.sql = "SELECT DISTINCT queue_id::bigint FROM jobq_internal.needed_handler"
			   " WHERE queue_id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	List *ids = NIL;
	SpiScope scope;
	ListCell *lc;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&unconfirmed, &queue_ids, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		reason_add(list, "unconfirmed_handler", "%s", spi_text(i, 1));
		list->reasons[list->count - 1].queue = spi_text(i, 2);
		list->reasons[list->count - 1].key = spi_text(i, 3);
	}
	n = spi_run(&with_handlers, &queue_ids, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
		ids = lappend_int(ids, (int) spi_int64(i, 1));
	spi_end(&scope);
	foreach (lc, ids)
	{
		QueueInfo *queue = queue_by_id(lfirst_int(lc));

		if (queue)
			explain_handlers(list, queue);
	}
}
