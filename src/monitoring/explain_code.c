/*-------------------------------------------------------------------------
 *
 * explain_code.c
 *		Handlers and backoff functions that cannot run.
 *
 * This file makes the same checks as the process that runs the code, and reports their errors. So
 * it finds a dropped function or a revoked privilege before a job fails. It suggests no call,
 * because the code would run as the role that makes it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"

#include "base/role_session.h"
#include "base/subtransaction.h"
#include "cache/spi.h"
#include "jobs/backoff.h"
#include "monitoring/explain_code.h"

static bool
check_handler(void *handler)
{
	(void) handler_function(handler, handler_role(handler));
	return true;
}

static bool
check_backoff(void *arg)
{
	const QueueInfo *queue = arg;
	Oid role = backoff_owner(role_ref_name(queue->owner));

	role_session_check_access(role);
	(void) backoff_function(queue->backoff_function, role);
	return true;
}

/*
 * Returns the error of a check, or NULL. The check runs as the owner of jobq, since the user may
 * not be allowed to use the schema of the function.
 */
static ErrorData *
error_of(bool (*check)(void *), const void *code)
{
	SpiScope scope;
	ErrorData *error;

	spi_begin(&scope);
	MemoryContextSwitchTo(scope.caller);
	error = subtransaction_try(check, unconstify(void *, code));
	spi_end(&scope);
	return error;
}

/* Reports if each attempt with this handler would fail before its function is called. */
void
explain_handler(ReasonList *list, const QueueInfo *queue, const Handler *handler)
{
	ErrorData *error = handler->confirmed ? error_of(check_handler, handler) : NULL;
	Reason *reason;

	if (error == NULL)
		return;
	reason_add(list, "unusable_handler",
			   "A handler of queue \"%s\" cannot run, so each attempt fails: %s. %s", queue->name,
			   error->message,
			   error->hint ? error->hint : "Choose another function with jobq.set_handler().");
	reason = &list->reasons[list->n - 1];
	reason->queue = queue->name;
	reason->key = pstrdup(handler->signature);
}

/* Does the same for all handlers of a queue. Several job names can have the same one. */
void
explain_handlers(ReasonList *list, QueueInfo *queue)
{
	int first = list->n;

	for (int i = 0; i < handler_count(queue); i++)
	{
		int added = list->n;

		CHECK_FOR_INTERRUPTS();
		explain_handler(list, queue, handler_at(queue, i));
		for (int earlier = first; earlier < added && list->n > added; earlier++)
			if (strcmp(list->reasons[earlier].message, list->reasons[added].message) == 0)
				list->n--;
	}
}

static void
explain_backoff(ReasonList *list, const QueueInfo *queue)
{
	ErrorData *error = error_of(check_backoff, queue);

	if (error == NULL)
		return;
	reason_add(list, "unusable_backoff",
			   "Queue \"%s\" uses the default backoff, because its function cannot run: %s. %s",
			   queue->name, error->message,
			   error->hint ? error->hint
						   : "Create the function, or change the queue with jobq.alter_queue().");
	list->reasons[list->n - 1].queue = queue->name;
	list->reasons[list->n - 1].key = pstrdup(queue->backoff_function);
}

/*
 * Adds the problems of the code of the queues in an array of ids. The caller is not in a scope of
 * spi_begin().
 */
void
explain_code(ReasonList *list, Datum queue_ids)
{
	static SpiStatement unconfirmed = {
		.sql = "SELECT kind, message, queue, function FROM jobq_internal.unconfirmed_code"
			   " WHERE queue_id = ANY ($1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	static SpiStatement with_code = {.sql =
										 "SELECT id::bigint FROM jobq_internal.queue"
										 " WHERE id = ANY ($1) AND (backoff_function IS NOT NULL"
										 " OR id IN (SELECT queue_id FROM jobq_internal.handler))",
									 .result = SPI_OK_SELECT,
									 .nargs = 1,
									 .argtypes = {INT4ARRAYOID}};
	List *ids = NIL;
	SpiScope scope;
	ListCell *lc;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&unconfirmed, &queue_ids, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		reason_add(list, spi_text(i, 1), "%s", spi_text(i, 2));
		list->reasons[list->n - 1].queue = spi_text(i, 3);
		list->reasons[list->n - 1].key = spi_text(i, 4);
	}
	n = spi_run(&with_code, &queue_ids, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
		ids = lappend_int(ids, (int) spi_number(i, 1));
	spi_end(&scope);
	foreach (lc, ids)
	{
		QueueInfo *queue = queue_by_id(lfirst_int(lc));

		if (queue == NULL)
			continue;
		explain_handlers(list, queue);
		if (queue->backoff == BACKOFF_FUNCTION && queue->backoff_function &&
			queue->backoff_confirmed)
			explain_backoff(list, queue);
	}
}
