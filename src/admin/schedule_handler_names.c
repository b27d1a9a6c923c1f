/*-------------------------------------------------------------------------
 *
 * schedule_handler_names.c
 *		Keeps a schedule from silently bypassing the handler of the same name.
 *
 * A schedule without job_name enqueues unnamed jobs, which go to the queue's default handler. If
 * the queue also has a handler with the schedule's name, the user almost certainly meant that one.
 * We reject such a schedule. If the schedule came first, it may be updated next, so we only warn.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"

#include "admin/schedule_handler_names.h"
#include "admin/schedules.h"
#include "cache/spi.h"

#define HANDLER_EXISTS_SQL \
	"EXISTS (SELECT FROM jobq_internal.handler WHERE queue_id = $1 AND name = $2)"

/*
 * Run a query for a conflicting schedule or handler. If lock is true, first wait for concurrent
 * declarations of the name. The lock covers only this queue, so tenants don't block each other.
 */
static bool
find_conflict(SpiStatement *query, int32 queue_id, const text *name, bool lock)
{
	Datum values[] = {Int32GetDatum(queue_id), PointerGetDatum(name)};
	char *cname = text_to_cstring(name);
	SpiScope scope;
	bool found;

	if (strcmp(cname, "*") == 0)
		return false; /* the default handler does get the unnamed jobs */
	spi_begin(&scope);
	if (lock)
		schedule_lock(CStringGetTextDatum(psprintf("jobq.handler:%d:%s", queue_id, cname)));
	found = spi_run(query, values, NULL) > 0;
	spi_end(&scope);
	return found;
}

/*
 * Raise 22023 if the queue has a handler with the name of a schedule that has no job_name. Pass
 * lock = true before writing the schedule.
 */
void
schedule_name_check_handlers(int32 queue_id, const text *name, bool lock)
{
	static SpiStatement query = {.sql = "SELECT WHERE " HANDLER_EXISTS_SQL,
								 .expected = SPI_OK_SELECT,
								 .nargs = 2,
								 .argtypes = {INT4OID, TEXTOID}};

	if (find_conflict(&query, queue_id, name, lock))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("schedule \"%s\" needs a job_name, because its queue has a handler with "
						"the same name",
						text_to_cstring(name)),
				 errdetail("Jobs without a name go to the queue's default handler."),
				 errhint("To run that handler, pass job_name => %s. Otherwise, choose another name "
						 "for the schedule.",
						 quote_literal_cstr(text_to_cstring(name)))));
}

/* Warn if a new handler has the name of one of the queue's schedules that has no job_name. */
void
handler_name_check_schedules(int32 queue_id, const text *name)
{
	static SpiStatement query = {
		.sql = "SELECT FROM jobq_internal.schedule WHERE queue_id = $1 AND name = $2"
			   " AND options ->> 'name' IS NULL AND NOT " HANDLER_EXISTS_SQL,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};

	if (find_conflict(&query, queue_id, name, true))
		ereport(WARNING,
				(errmsg("handler \"%s\" will not run the jobs of the schedule with the same name",
						text_to_cstring(name)),
				 errdetail("The schedule has no job_name, so its jobs go to the queue's default "
						   "handler."),
				 errhint("Call jobq.schedule() again with job_name => %s.",
						 quote_literal_cstr(text_to_cstring(name)))));
}
