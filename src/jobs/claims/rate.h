/* rate.h: caps the total cost of the jobs that a queue starts per interval */
#ifndef JOBQ_RATE_H
#define JOBQ_RATE_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "transaction/note_list.h"

/* See rate_has_just_opened(). In microseconds. */
#define RATE_JUST_OPENED (100 * 1000)

/* What this transaction changes in the rates when it commits. */
extern NoteList rate_notes;

static inline bool
rate_applies(const QueueInfo *queue)
{
	return queue->slot && (queue->rates[RATE_OWN].gap > 0 || queue->rates[RATE_SHARED].gap > 0);
}

extern void rate_load(QueueInfo *queue);
extern TimestampTz rate_free_at(QueueInfo *queue);
extern bool rate_has_just_opened(QueueInfo *queue);
extern int64 rate_begin_claim(QueueInfo *queue);
extern bool rate_end_claim(QueueInfo *queue, int64 cost);
extern void rate_correct(QueueInfo *queue, int64 paid, int64 cost);
extern void rate_clear_debt(QueueInfo *queue);
extern void rate_check_prepare(void);
extern void rate_committed(void);
extern void rate_aborted(SubTransactionId subid);
extern void rate_replace_rows(QueueInfo *queue, RateKind kind, bool exact);
extern void rate_forget_starts(QueueInfo *queue);

#endif
