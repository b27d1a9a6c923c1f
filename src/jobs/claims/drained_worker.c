/*-------------------------------------------------------------------------
 *
 * drained_worker.c
 *		Workers that get no more jobs, because drain_worker() was called for them.
 *
 * A row in jobq_internal.draining_worker marks the worker as drained. The mark applies only to
 * sessions that started before the call, so a new process with the same name, such as a restarted
 * pod, does get jobs. After a server restart every session is new, so no mark applies.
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

/* Looks the worker up in jobq_internal.draining_worker. */
static bool
is_marked(const text *worker)
{
	static SpiStatement find = {
		.sql = "SELECT FROM jobq_internal.draining_worker WHERE worker = $1 AND requested >= $2",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	Datum values[2] = {PointerGetDatum(worker), TimestampTzGetDatum(MyStartTimestamp)};

	return spi_run_alone(&find, values, NULL) > 0;
}

/*
 * Returns true if this session must not get jobs for the worker. worker can be NULL.
 *
 * Remembers the last answer. The counter grows after the commit that changes a mark, so an answer
 * that is older than the commit does not last.
 */
bool
worker_is_drained(DbSlot *db, const text *worker)
{
	static char name[JOBQ_MAX_NAME];
	static int length = -1;
	static uint32 known = 0;
	static bool drained = false;
	uint32 drains = pg_atomic_read_u32(&db->drains);

	if (likely(drains == 0) || worker == NULL)
		return false;
	if (known != drains || length != VARSIZE_ANY_EXHDR(worker) ||
		memcmp(name, VARDATA_ANY(worker), length) != 0)
	{
		length = -1; /* the search may fail */
		drained = is_marked(worker);
		known = drains;
		length = VARSIZE_ANY_EXHDR(worker);
		memcpy(name, VARDATA_ANY(worker), length);
	}
	return drained;
}
