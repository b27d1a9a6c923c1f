/*-------------------------------------------------------------------------
 *
 * explain_storage.c
 *		What is wrong with the tables of jobq, rather than with a queue: damage, history that was
 *		not deleted in time, dead rows that vacuum does not remove, and bloated indexes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "postmaster/autovacuum.h"
#include "storage/block.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "monitoring/explain_storage.h"

/*
 * How long after its time history is overdue. Short transactions can delay the scheduler a little.
 */
#define HISTORY_OVERDUE_USECS (10 * USECS_PER_MINUTE)

/* Ten times the number of dead rows at which autovacuum starts on a small table of live jobs. */
#define DEAD_TUPLE_THRESHOLD 50000

/* Reports calls that have failed in the last day because of damaged rows. */
static void
explain_corruption(ReasonList *list, DbSlot *db)
{
	TimestampTz detected_at;

	SpinLockAcquire(&db->mutex);
	detected_at = db->last_corruption_at;
	SpinLockRelease(&db->mutex);
	if (detected_at == 0 || clock_now() - detected_at > USECS_PER_DAY)
		return;
	reason_add(list, "damage",
			   "A call failed at %s because jobq's tables contain inconsistent data. Run SELECT *"
			   " FROM jobq.verify() for details.",
			   reason_format_time(detected_at));
	list->reasons[list->count - 1].since = detected_at;
}

/*
 * Reports the history tables that should have been emptied, and what prevents this. There are
 * rarely any, so a statement that is quicker to plan looks first.
 */
static void
explain_overdue_history(ReasonList *list)
{
	static SpiStatement exists_query = {
		.sql = "SELECT FROM jobq_internal.history_expiry WHERE expiry < $1"
			   " UNION ALL SELECT FROM jobq_internal.history_far HAVING min(expiry) < $1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	static SpiStatement query = {
		.sql = "SELECT format('Table %s (%s) contains jobs that are past their retention period."
			   " %s', e.rel, pg_size_pretty(pg_total_relation_size(e.rel)), coalesce((SELECT"
			   " 'Cleanup is blocked by locks held by ' || string_agg(DISTINCT"
			   " coalesce('process ' || l.pid, 'a prepared transaction'), ', ') || '.'"
			   " FROM pg_locks l JOIN pg_database d ON d.oid = l.database"
			   " WHERE l.relation = e.rel AND d.datname = current_database()"
			   " AND l.pid IS DISTINCT FROM pg_backend_pid()),"
			   " 'The scheduler should delete them. If it does not, check the server log.')),"
			   " e.rel::text, e.expiry"
			   " FROM (SELECT ('jobq_internal.history_' || part)::regclass AS rel,"
			   " max(expiry) AS expiry FROM jobq_internal.history_expiry GROUP BY part"
			   " UNION ALL SELECT 'jobq_internal.history_far'::regclass,"
			   " min(expiry) + interval '1 hour'"
			   " FROM jobq_internal.history_far) e WHERE e.expiry < $1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	Datum cutoff = TimestampTzGetDatum(clock_now() - HISTORY_OVERDUE_USECS);
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&exists_query, &cutoff, NULL) > 0 ? spi_run(&query, &cutoff, NULL) : 0;
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		bool isnull;

		reason_add(list, "overdue_history", "%s", TextDatumGetCString(spi_value(i, 1, &isnull)));
		list->reasons[list->count - 1].key = TextDatumGetCString(spi_value(i, 2, &isnull));
		list->reasons[list->count - 1].since = DatumGetTimestampTz(spi_value(i, 3, &isnull));
	}
	spi_end(&scope);
}

/*
 * Reports a table with many dead rows, if something keeps autovacuum from removing them. Otherwise
 * they are no problem, because a busy queue makes as many between two runs of it. A transaction
 * counts after ten times min_wait, and a slot if it is not in use or far behind.
 */
static void
explain_dead_rows(ReasonList *list, Oid table, int64 min_wait)
{
	static SpiStatement query = {
		.sql = "SELECT $1::regclass::text, cause FROM ("
			   "SELECT 'autovacuum is off. Turn it on in postgresql.conf, or run VACUUM regularly.'"
			   " WHERE NOT $2"
			   " UNION ALL SELECT format('autovacuum is off for this table. Turn it on with"
			   " ALTER TABLE %s RESET (autovacuum_enabled).', $1::regclass)"
			   " FROM pg_class c, pg_options_to_table(c.reloptions) o WHERE c.oid = $1"
			   " AND CASE o.option_name WHEN 'autovacuum_enabled' THEN NOT o.option_value::bool END"
			   " UNION ALL (SELECT format('%s is preventing VACUUM from removing them. %s',"
			   " holder, remedy) FROM jobq_internal.horizon WHERE holder IS NOT NULL"
			   " AND coalesce(clock_timestamp() - since > 10 * $3, unused OR age > 1000000)"
			   " ORDER BY age DESC, since) LIMIT 1) c (cause)",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {OIDOID, BOOLOID, INTERVALOID}};
	Interval wait = {.time = min_wait};
	Datum values[] = {ObjectIdGetDatum(table), BoolGetDatum(AutoVacuumingActive()),
					  IntervalPGetDatum(&wait)};
	int64 dead_tuples = DatumGetInt64(DirectFunctionCall1(pg_stat_get_dead_tuples, values[0]));
	SpiScope scope;

	/* With its default settings, autovacuum waits until the dead rows are a fifth of the others. */
	if (dead_tuples < DEAD_TUPLE_THRESHOLD ||
		dead_tuples < DatumGetInt64(DirectFunctionCall1(pg_stat_get_live_tuples, values[0])) / 5)
		return;
	spi_begin(&scope);
	if (spi_run(&query, values, NULL) > 0)
	{
		MemoryContextSwitchTo(scope.caller_context);
		reason_add(list, "dead_rows", "Table %s has " INT64_FORMAT " dead rows, and %s",
				   spi_text(0, 1), dead_tuples, spi_text(0, 2));
		list->reasons[list->count - 1].key = spi_text(0, 1);
	}
	spi_end(&scope);
}

/*
 * Reports an index that is far larger than its entries, as after a long backlog. Vacuum does not
 * shrink it, and must read it whole each time. The numbers are those of its last run. No entry
 * takes 400 bytes, and most take 30.
 */
static void
explain_index_bloat(ReasonList *list, Oid oid)
{
	HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(oid));
	Form_pg_class index;
	int64 bytes;

	if (!HeapTupleIsValid(tuple))
		return;
	index = (Form_pg_class) GETSTRUCT(tuple);
	bytes = (int64) (BlockNumber) index->relpages * BLCKSZ;
	if (index->reltuples >= 0 && bytes > 16 * 1024 * 1024 + 400.0 * index->reltuples)
	{
		const char *name = quote_qualified_identifier(get_namespace_name(index->relnamespace),
													  NameStr(index->relname));
		Datum size = DirectFunctionCall1(pg_size_pretty, Int64GetDatum(bytes));

		reason_add(list, "bloated_index",
				   "Index %s is bloated: it uses %s for %.0f %s. Run REINDEX as a superuser to"
				   " reclaim the space.",
				   name, TextDatumGetCString(size), index->reltuples,
				   index->reltuples == 1 ? "entry" : "entries");
		reason_set_fix_command(list, psprintf("REINDEX INDEX CONCURRENTLY %s;", name));
		list->reasons[list->count - 1].key = name;
	}
	ReleaseSysCache(tuple);
}

static void
explain_indexes(ReasonList *list)
{
	for (JobqTable table = 0; table < NUM_TABLES; table++)
		for (int i = 0; i < MAX_INDEXES && OidIsValid(installation_index_oid(table, i)); i++)
			explain_index_bloat(list, installation_index_oid(table, i));
}

/* Adds all problems of the tables to the list. Must not be called inside spi_begin(). */
void
explain_storage(ReasonList *list, DbSlot *db, int64 min_wait)
{
	explain_corruption(list, db);
	explain_overdue_history(list);
	for (JobqTable table = 0; table < TABLE_HISTORY; table++)
		explain_dead_rows(list, installation_table_oid(table), min_wait);
	explain_indexes(list);
}
