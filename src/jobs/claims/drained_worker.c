/*-------------------------------------------------------------------------
 *
 * drained_worker.c
 *		Checking whether a worker has been drained and should get no more jobs.
 *
 * drain_worker() marks a worker as drained by adding a row to jobq_internal.draining_worker. The
 * row affects a session only if the session started before that call. A new process with the same
 * name, such as a restarted pod, therefore gets jobs as usual. After a server restart every session
 * is new, so existing rows have no effect.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/limits.h"
#include "cache/spi.h"
#include "jobs/claims/drained_worker.h"

/* Has drain_worker() been called for this worker since our session started? */
static bool
has_drain_request(const text *worker)
{
	static SpiStatement find = {
		.sql = "SELECT FROM jobq_internal.draining_worker WHERE worker = $1 AND requested >= $2",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	Datum values[2] = {PointerGetDatum(worker), TimestampTzGetDatum(MyStartTimestamp)};

	return spi_run_standalone(&find, values, NULL) > 0;
}

/*
 * Return true if the worker is drained, so this session must not claim jobs for it. worker may be
 * NULL.
 *
 * We cache the last result. drain_generation is incremented after a change commits, which
 * invalidates any result computed before the commit.
 */
bool
worker_is_drained(DbSlot *db, const text *worker)
{
	static char cached_name[JOBQ_MAX_NAME];
	static int cached_len = -1;
	static uint32 cached_generation = 0;
	static bool drained = false;
	uint32 generation = pg_atomic_read_u32(&db->drain_generation);

	if (likely(generation == 0) || worker == NULL)
		return false;
	if (cached_generation != generation || cached_len != VARSIZE_ANY_EXHDR(worker) ||
		memcmp(cached_name, VARDATA_ANY(worker), cached_len) != 0)
	{
		cached_len = -1; /* invalidate the cache in case the lookup throws an error */
		drained = has_drain_request(worker);
		cached_generation = generation;
		cached_len = VARSIZE_ANY_EXHDR(worker);
		memcpy(cached_name, VARDATA_ANY(worker), cached_len);
	}
	return drained;
}
