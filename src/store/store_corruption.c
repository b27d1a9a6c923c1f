/*-------------------------------------------------------------------------
 *
 * store_corruption.c
 *		Reports rows that a user or tool has left inconsistent.
 *
 * A call that detects corruption either fails or skips the affected job. Either way, the corruption
 * is reported in the server log and by problems().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/clock.h"
#include "store/store.h"

#define VERIFY_HINT "Run SELECT * FROM jobq.verify() to check for further corruption."

/*
 * Report corruption by raising XX001. We also record when it happened, for problems(). That goes in
 * shared memory, because the error would roll back a write to a table.
 */
void
store_report_corruption(const char *message)
{
	DbSlot *db = installation_db_slot();
	TimestampTz now = clock_now();

	SpinLockAcquire(&db->mutex);
	db->last_corruption_at = now;
	SpinLockRelease(&db->mutex);
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("%s", message), errhint(VERIFY_HINT)));
}

void
store_report_corrupt_job(int64 id, const char *problem)
{
	store_report_corruption(psprintf("job " INT64_FORMAT " %s", id, problem));
}

/*
 * Record and warn about a job whose ticket we removed but whose row is missing. We can't put the
 * ticket back, because every later claim would trip over it.
 */
void
store_record_lost_job(int32 queue_id, int64 job_id)
{
	StoreTable *table = store_open(TABLE_LOST_JOB);
	TupleTableSlot *row = store_insert_slot(table, 0);

	ereport(WARNING,
			(errcode(ERRCODE_DATA_CORRUPTED),
			 errmsg("job " INT64_FORMAT " is lost: it has no row in jobq_internal.job", job_id),
			 errhint(VERIFY_HINT)));
	slot_set(row, Anum_lost_job_job_id, Int64GetDatum(job_id));
	slot_set(row, Anum_lost_job_queue_id, Int32GetDatum(queue_id));
	slot_set(row, Anum_lost_job_found, TimestampTzGetDatum(clock_now()));
	store_insert(table, &row, 1);
	store_close(table);
}
