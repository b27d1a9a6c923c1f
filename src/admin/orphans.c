/*-------------------------------------------------------------------------
 *
 * orphans.c
 *		Lets create_queue() take over a queue whose owner no longer exists.
 *
 * A queue is orphaned when its owner is dropped after DROP OWNED, or is missing after a restore.
 * Only roles that already administer every queue can take it over, so nobody gains access to jobs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "admin/orphans.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/* Return true if the queue exists, is orphaned, and may be taken over by the current user. */
bool
orphan_can_take_over_queue(const text *name)
{
	QueueInfo *queue = queue_find(name);

	return queue && !OidIsValid(role_ref_oid(queue->owner)) && privileges_is_admin();
}

/*
 * Transfer an orphaned queue and its orphaned schedules to the current user. Orphaned handlers are
 * marked unconfirmed instead, because only set_handler() may choose the role that a function runs
 * as. The caller must have checked orphan_can_take_over_queue() while holding the queue name lock.
 */
void
orphan_take_over_queue(const text *name)
{
	static SpiStatement update = {
		.sql = "WITH q AS (UPDATE jobq_internal.queue SET owner = $2 WHERE id = $1),"
			   " s AS (UPDATE jobq_internal.schedule SET owner = $2, version = version + 1"
			   " WHERE queue_id = $1 AND to_regrole(quote_ident(owner)) IS NULL)"
			   " UPDATE jobq_internal.handler SET confirmed = false"
			   " WHERE queue_id = $1 AND to_regrole(quote_ident(role)) IS NULL",
		.expected = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	const char *user = GetUserNameFromId(GetUserId(), false);
	Datum values[] = {Int32GetDatum(queue_by_name(name)->id), CStringGetTextDatum(user)};
	bool unconfirmed = spi_run_standalone(&update, values, NULL) > 0;

	CommandCounterIncrement();
	ereport(
		WARNING,
		(errmsg("taking over queue \"%s\", whose owner no longer exists", text_to_cstring(name)),
		 unconfirmed ? errdetail("Its handlers will not run until you confirm them with "
								 "jobq.set_handler().")
					 : 0,
		 errhint("Review its settings, grants and schedules, which remain in effect.")));
}
