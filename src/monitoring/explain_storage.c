/*-------------------------------------------------------------------------
 *
 * explain_storage.c
 *		Storage checks for problems().
 *
 * These cover problems with jobq's tables rather than with a particular queue: corruption, history
 * that is past its retention period, dead tuples that aren't being vacuumed, and index bloat.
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

/* Grace period before we report expired history, since short transactions can delay cleanup. */
#define HISTORY_OVERDUE_USECS (10 * USECS_PER_MINUTE)

/*
 * Don't report a table with fewer dead tuples than this. It is ten times the number that triggers
 * autovacuum on our live-job tables when they are small.
 */
#define DEAD_TUPLE_THRESHOLD 50000

/* Report corruption if it has caused a call to fail within the last day. */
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
 * Report history tables that are overdue for cleanup, and what is blocking it. This is rare, so we
 * first check with a query that is cheaper to plan.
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
 * Report a table with many dead tuples, but only if something is preventing autovacuum from
 * removing them. A busy queue can easily accumulate that many between autovacuum runs.
 *
 * We blame a transaction once it has been open for ten times min_wait, and a replication slot if it
 * is inactive or far behind.
 */
static void
explain_dead_tuples(ReasonList *list, Oid table, int64 min_wait)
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

	/* By default, autovacuum doesn't start until dead tuples reach 20% of live tuples. */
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
 * Report an index that is much larger than its entries require, as happens after a large backlog.
 * VACUUM doesn't shrink such an index, and has to scan all of it every time.
 *
 * We use the statistics from the last VACUUM, and allow 400 bytes per entry. No entry is that
 * large, and most need about 30.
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

/* Report all storage problems. Must not be called inside an SPI scope. */
void
explain_storage(ReasonList *list, DbSlot *db, int64 min_wait)
{
	explain_corruption(list, db);
	explain_overdue_history(list);
	for (JobqTable table = 0; table < TABLE_HISTORY; table++)
		explain_dead_tuples(list, installation_table_oid(table), min_wait);
	explain_indexes(list);
}
