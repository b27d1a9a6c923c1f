/* step.h: steps, progress, costs and logs of live jobs */
#ifndef JOBQ_STEP_H
#define JOBQ_STEP_H

#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "store/store_step.h"

/* Limit on the total size of a job's step results, as a multiple of max_payload_bytes */
#define STEPS_PAYLOAD_MULTIPLIER 16

/*
 * Absolute limit on the total size of a job's step results. They are all delivered in one jsonb
 * value, which must be under 256 MB.
 */
#define STEPS_MAX_BYTES (128 * 1024 * 1024)

/* Job log size limit: a multiple of max_payload_bytes, capped so that it fits in one jsonb value */
#define LOG_PAYLOAD_MULTIPLIER 4
#define LOG_MAX_BYTES (32 * 1024 * 1024)

/* Return the limit on the total size of a job's step results. */
static inline int64
steps_max_bytes(const QueueInfo *queue)
{
	return Min((int64) queue->max_payload_bytes * STEPS_PAYLOAD_MULTIPLIER, STEPS_MAX_BYTES);
}

extern void steps_mark_in_use(QueueInfo *queue);
extern bool step_write_progress(QueueInfo *queue, const Lease *lease, int position,
								const Jsonb *value);
extern void step_flush_deferred_progress(void);
extern bool step_write_cost(QueueInfo *queue, const Lease *lease, int position, int32 cost);
extern bool step_write_log(QueueInfo *queue, const Lease *lease, int position, Jsonb *lines,
						   int64 seq, TimestampTz at);
extern StepWriteResult step_write(QueueInfo *queue, const Lease *lease, int position, text *name,
								  const Jsonb *result, bool replace);
extern bool step_lock_job(const Lease *lease, int position, LeaseLockMode lock);
extern Datum steps_read(QueueInfo *queue, int64 job_id, bool *isnull);
extern bool steps_or_rounds_done(QueueInfo *queue, TupleTableSlot *job);
extern bool steps_have_finished_waits(QueueInfo *queue, int64 job_id);
extern RetainedStepData steps_remove(QueueInfo *queue, int64 job_id, int64 token, int32 attempt,
									 StepRetention retention);
extern void steps_restore(QueueInfo *queue, int64 job_id, Datum steps);
extern void steps_restore_log(QueueInfo *queue, int64 job_id, Datum log);
extern void steps_invalidate_usage(void);

#endif
