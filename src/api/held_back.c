/*-------------------------------------------------------------------------
 *
 * held_back.c
 *		_held_back(), used by workers that exit once their queues are empty.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

#include "api/queue_set.h"
#include "base/compat.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/spi.h"

PG_FUNCTION_INFO_V1(jobq_held_back);

/*
 * _held_back(queues): return the queues that have a rate limit, have ready jobs and are not paused.
 * If a claim on such a queue returns nothing, the rate limit may be the reason. Raises 22004 for
 * nulls.
 */
Datum
jobq_held_back(PG_FUNCTION_ARGS)
{
	static SpiStatement find = {
		.sql = "SELECT queue FROM jobq.queues WHERE queue = ANY ($1) AND ready > 0 AND NOT paused"
			   " AND coalesce(rate_limit, group_rate_limit) IS NOT NULL ORDER BY queue",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTARRAYOID}};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	ArrayBuildState *names = initArrayResult(TEXTOID, CurrentMemoryContext, false);
	List *queues;
	ListCell *cell;
	SpiScope scope;
	Datum value;
	uint64 n;

	(void) check_call_allowed("_held_back", CALL_READS);
	queues = get_consumable_queues(fcinfo, 0);
	foreach (cell, queues)
		accumArrayResult(names, CStringGetTextDatum(((QueueInfo *) lfirst(cell))->name), false,
						 TEXTOID, CurrentMemoryContext);
	value = makeArrayResult(names, CurrentMemoryContext);
	result_set_init(fcinfo);
	spi_begin(&scope);
	n = spi_run(&find, &value, NULL);
	for (uint64 i = 0; i < n; i++)
	{
		bool isnull;

		value = spi_value(i, 1, &isnull);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, &value, &isnull);
	}
	spi_end(&scope);
	return (Datum) 0;
}
