/* run_log.h: buffers what an in-database handler or SQL command logs while it runs */
#ifndef JOBQ_RUN_LOG_H
#define JOBQ_RUN_LOG_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store_lease.h"

extern void run_log_begin(int64 job_id, int64 token, bool show_as_progress);
extern void run_log_stop(void);
extern void run_log_clear(void);
extern void run_log_add_lines(int64 job_id, const Jsonb *lines);
extern void run_log_add_line(const char *line);
extern bool run_log_is_empty(void);
extern int32 run_log_warnings(const char **first);
extern bool run_log_write(QueueInfo *queue, const Lease *lease, int position);

#endif
