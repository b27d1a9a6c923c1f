/* store_log.h: storage for job logs */
#ifndef JOBQ_STORE_LOG_H
#define JOBQ_STORE_LOG_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "base/jsonb_push.h"
#include "store/store.h"

/* Value of jobq_internal.step.kind for log entries. */
#define STEP_KIND_LOG 'l'

/* The lines written by one log() call. */
typedef struct LogEntry
{
	int64 last_line; /* number of this entry's last line, counting from 1 */
	int32 attempt;
	int32 run_number; /* number of leases that have written to the log */
	TimestampTz logged_at;
	int64 seq;             /* highest seq seen for this token, or LOG_NO_SEQ */
	int64 bytes;           /* size charged against the log's limit */
	JsonbContainer *lines; /* nonempty array */

	/* Extent of the whole log at the time this entry was written. */
	int64 retained_from_line; /* lower bound on the oldest entry's last_line */
	int64 retained_bytes;
} LogEntry;

#define LOG_NO_SEQ INT64CONST(-1)

/* Called for each log entry, oldest first. Return false to stop. */
typedef bool (*LogEntryCallback)(const LogEntry *entry, void *arg);

extern void store_log_append(int64 job_id, int64 token, int32 attempt, int64 seq, Jsonb *lines,
							 TimestampTz at, int64 max_bytes);
extern void store_log_read_live(Snapshot snapshot, int64 job_id, int64 after_line,
								LogEntryCallback callback, void *arg);
extern void store_log_read_finished(Jsonb *log, int64 after_line, LogEntryCallback callback,
									void *arg);
extern void store_log_push(JsonbInState *state, TupleTableSlot *row);
extern Jsonb *store_log_extend(Jsonb *log, int32 attempt, Jsonb *lines, TimestampTz at);
extern void store_log_restore(int64 job_id, Jsonb *log);

#endif
