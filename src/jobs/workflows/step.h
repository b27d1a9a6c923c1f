/* step.h: what workers have stored for live jobs, and which queues have such jobs */
#ifndef JOBQ_STEP_H
#define JOBQ_STEP_H

#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_step.h"

/* The results of all steps of a job may be as large together as this many payloads. */
#define STEPS_PAYLOAD_MULTIPLIER 16

/* A job is delivered with all of its results in one jsonb value, which has less than 256 MB. */
#define STEPS_MAX_BYTES (128 * 1024 * 1024)

/* A job keeps as much of its log as this many payloads. All of it moves into one jsonb value. */
#define LOG_PAYLOAD_MULTIPLIER 4
#define LOG_MAX_BYTES (32 * 1024 * 1024)

/* Returns how many bytes the results of all steps of a job may have together. */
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
						   int64 seq);
extern StepWriteResult step_write(QueueInfo *queue, const Lease *lease, int position, text *name,
								  const Jsonb *result, bool replace);
extern bool step_lock_job(const Lease *lease, int position, LeaseLockMode lock);
extern Datum steps_read(QueueInfo *queue, int64 job_id, bool *isnull);
extern bool steps_or_waits_exist(QueueInfo *queue, int64 job_id);
extern RetainedStepData steps_remove(QueueInfo *queue, int64 job_id, int64 token, int32 attempt,
									 StepRetention retention);
extern void step_clear_progress(QueueInfo *queue, int64 job_id);
extern void steps_restore(QueueInfo *queue, int64 job_id, Datum steps);
extern void steps_restore_log(QueueInfo *queue, int64 job_id, Datum log);
extern void steps_invalidate_usage(void);

#endif
