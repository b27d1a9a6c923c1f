/*-------------------------------------------------------------------------
 *
 * unread_signals.c
 *		Reports the signals that a completed job has not read.
 *
 * We can't deliver them: running the job again could repeat its work under a new idempotency key,
 * and refusing the completion would have to wait for senders' transactions (see signal.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/clock.h"
#include "base/json_size.h"
#include "base/jsonb_push.h"
#include "jobs/workflows/unread_signals.h"
#include "store/store_log.h"

/*
 * Warn that a job has completed with unread signals, and add them to retained->log. Their payloads
 * stay out of the server log, from which they could not be erased.
 */
void
unread_signals_report(const QueueInfo *queue, int64 job_id, int32 attempt,
					  RetainedStepData *retained)
{
	int n = list_length(retained->unread_signals);
	int64 bytes_left = queue->keep_payload ? queue->max_payload_bytes : 0;
	JsonbInState lines = {0};
	StringInfoData names;
	ListCell *cell;

	initStringInfo(&names);
	jsonb_push(&lines, WJB_BEGIN_ARRAY);
	foreach (cell, retained->unread_signals)
	{
		const UnreadSignal *signal = lfirst(cell);
		const char *quoted = psprintf("\"%s\"", signal->name);

		if (!strstr(names.data, quoted))
			appendStringInfo(&names, "%s%s", names.len > 0 ? ", " : "", quoted);
		jsonb_push(&lines, WJB_BEGIN_OBJECT);
		jsonb_push_string(&lines, "unread_signal", signal->name);
		if (signal->payload && bytes_left > 0 &&
			(bytes_left -= json_datum_size(signal->payload)) >= 0)
			jsonb_push_json(&lines, "payload", DatumGetJsonbP(signal->payload));
		jsonb_push(&lines, WJB_END_OBJECT);
	}
	retained->log = store_log_extend(retained->log, attempt,
									 jsonb_push_finish(&lines, WJB_END_ARRAY), clock_now());
	ereport(WARNING,
			(errmsg_plural("job %lld in queue \"%s\" completed with %d unread signal: %s",
						   "job %lld in queue \"%s\" completed with %d unread signals: %s", n,
						   (long long) job_id, queue->name, n, names.data),
			 errhint("A workflow that must read every signal should continue as new instead of "
					 "completing.")));
}
