/* job_command.h: saves a job's SQL command for as long as the job exists */
#ifndef JOBQ_JOB_COMMAND_H
#define JOBQ_JOB_COMMAND_H

#include "cache/queue_cache.h"
#include "store/store_command.h"

extern void job_command_save(const QueueInfo *queue, int64 job_id, const JobCommand *command);
extern bool job_command_is_scheduled_run(const QueueInfo *queue, NullableDatum headers);
extern void job_command_check_new_payload(const QueueInfo *queue, NullableDatum headers);
extern bool job_command_is_obsolete(QueueInfo *queue, int64 job_id);

#endif
