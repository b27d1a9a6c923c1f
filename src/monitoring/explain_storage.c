/*-------------------------------------------------------------------------
 *
 * explain_storage.c
 *		What is wrong with the tables of jobq, rather than with a queue: damage, history that was
 *		not deleted in time, and bloated indexes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/spi.h"
#include "monitoring/explain_storage.h"

/*
 * How long after its time history is overdue. Short transactions can delay the scheduler a little.
 */
#define OVERDUE_AFTER (10 * USECS_PER_MINUTE)

/* Reports calls that have failed in the last day because of damaged rows. */
static void
explain_damage(ReasonList *list, DbSlot *db)
{
	TimestampTz at;

	SpinLockAcquire(&db->mutex);
	at = db->last_damage;
	SpinLockRelease(&db->mutex);
	if (at == 0 || clock_now() - at > USECS_PER_DAY)
		return;
	reason_add(list, "damage",
			   "A call failed at %s because rows in the tables of jobq do not fit together."
			   " SELECT * FROM jobq.verify() shows them.",
			   reason_time(at));
	list->reasons[list->n - 1].since = at;
}

/* Runs a statement that returns problems of one kind, as rows of message, key and since. */
static void
add_rows(ReasonList *list, const char *kind, SpiStatement *statement, Datum *values)
{
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(statement, values, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		Reason *problem;
		bool isnull;
		Datum since;

		reason_add(list, kind, "%s", TextDatumGetCString(spi_value(i, 1, &isnull)));
		problem = &list->reasons[list->n - 1];
		problem->key = TextDatumGetCString(spi_value(i, 2, &isnull));
		since = spi_value(i, 3, &isnull);
		problem->since = isnull ? 0 : DatumGetTimestampTz(since);
	}
	spi_end(&scope);
}

/* Reports the history tables that should have been emptied, and what prevents this. */
static void
explain_history(ReasonList *list)
{
	static SpiStatement find = {
		.sql = "SELECT format('The table %s has expired jobs, and takes %s. %s', e.rel,"
			   " pg_size_pretty(pg_total_relation_size(e.rel)), coalesce((SELECT"
			   " 'It is emptied when these transactions end: ' || string_agg(DISTINCT"
			   " coalesce('process ' || l.pid, 'a prepared one'), ', ') || '.'"
			   " FROM pg_locks l JOIN pg_database d ON d.oid = l.database"
			   " WHERE l.relation = e.rel AND d.datname = current_database()"
			   " AND l.pid IS DISTINCT FROM pg_backend_pid()),"
			   " 'The scheduler empties it. If this stays so, the log of the server says why it"
			   " does not run.')), e.rel::text, e.expiry"
			   " FROM (SELECT ('jobq.history_' || part)::regclass AS rel, max(expiry) AS expiry"
			   " FROM jobq.history_expiry GROUP BY part"
			   " UNION ALL SELECT 'jobq.history_far'::regclass, min(expiry) + interval '1 hour'"
			   " FROM jobq.history_far) e WHERE e.expiry < $1",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	Datum before = TimestampTzGetDatum(clock_now() - OVERDUE_AFTER);

	add_rows(list, "overdue_history", &find, &before);
}

/*
 * Reports indexes that are far larger than their entries, as after a long backlog. Vacuum does not
 * shrink them, and must read them whole each time. The numbers are those of its last run. No entry
 * takes 400 bytes, and most take 30.
 */
static void
explain_indexes(ReasonList *list)
{
	static SpiStatement find = {
		.sql = "SELECT format('The index %1$s takes %2$s for %3$s entries. REINDEX INDEX"
			   " CONCURRENTLY %1$s frees the space.', oid::regclass, pg_size_pretty(bytes),"
			   " reltuples::bigint), oid::regclass::text, NULL::timestamptz"
			   " FROM (SELECT c.oid, c.reltuples,"
			   " c.relpages * current_setting('block_size')::bigint AS bytes"
			   " FROM pg_depend d JOIN pg_index i ON i.indrelid = d.objid"
			   " JOIN pg_class c ON c.oid = i.indexrelid"
			   " WHERE d.refclassid = 'pg_extension'::regclass AND d.classid = 'pg_class'::regclass"
			   " AND d.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'jobq')) c"
			   " WHERE reltuples >= 0 AND bytes > 16 * 2 ^ 20 + 400 * reltuples",
		.result = SPI_OK_SELECT};

	add_rows(list, "bloated_index", &find, NULL);
}

/* Adds all problems of the tables to the list. Must not be called inside spi_begin(). */
void
explain_storage(ReasonList *list, DbSlot *db)
{
	explain_damage(list, db);
	explain_history(list);
	explain_indexes(list);
}
