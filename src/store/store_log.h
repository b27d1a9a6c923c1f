/* store_log.h: the logs of jobs */
#ifndef JOBQ_STORE_LOG_H
#define JOBQ_STORE_LOG_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "base/jsonb_push.h"
#include "store/store.h"

/* The kind of the rows in jobq_internal.step. */
#define STEP_KIND_LOG 'l'

/* The lines of one call of log(). */
typedef struct LogEntry
{
	int64 last_line; /* number of the last line; the first line of a job has 1 */
	int32 attempt;
	int32 run_number; /* counts the leases that have written lines */
	TimestampTz logged_at;
	int64 seq;             /* highest seq of the token so far; LOG_NO_SEQ: none */
	int64 bytes;           /* what it counts against the limit */
	JsonbContainer *lines; /* an array that is not empty */

	/* The entries that the job has kept when this one was its newest. */
	int64 retained_from_line; /* last_line of the oldest one, or less */
	int64 retained_bytes;
} LogEntry;

#define LOG_NO_SEQ INT64CONST(-1)

/* Gets the entries of a log, oldest first, until it returns false. */
typedef bool (*LogEntryCallback)(const LogEntry *entry, void *arg);

extern void store_log_append(int64 job_id, int64 token, int32 attempt, int64 seq, Jsonb *lines,
							 int64 max_bytes);
extern void store_log_read_live(Snapshot snapshot, int64 job_id, int64 after_line,
								LogEntryCallback callback, void *arg);
extern void store_log_read_finished(Jsonb *log, int64 after_line, LogEntryCallback callback,
									void *arg);
extern void store_log_push(JsonbInState *state, TupleTableSlot *row);
extern void store_log_restore(int64 job_id, Jsonb *log);

#endif
