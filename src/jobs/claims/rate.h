/* rate.h: queue rate limits, measured in job cost per interval */
#ifndef JOBQ_RATE_H
#define JOBQ_RATE_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "transaction/deferred_list.h"

/* How long we still blame a rate limit after capacity becomes available */
#define RATE_RECENT_THROTTLE_USECS (100 * 1000)

/* Changes to rate limit usage that this transaction will apply at commit */
extern DeferredList rate_changes;

static inline bool
rate_limit_enabled(const QueueInfo *queue)
{
	return queue->slot && (queue->rates[RATE_PER_QUEUE].usecs_per_unit > 0 ||
						   queue->rates[RATE_SHARED].usecs_per_unit > 0);
}

extern void rate_load_state(QueueInfo *queue);
extern TimestampTz rate_next_start_time(QueueInfo *queue);
extern bool rate_was_recently_throttled(QueueInfo *queue, int64 grace_usecs);
extern bool rate_outpaces_workers(const QueueInfo *queue);
extern int64 rate_begin_claim(QueueInfo *queue);
extern bool rate_end_claim(QueueInfo *queue, int64 cost);
extern void rate_adjust_cost(QueueInfo *queue, int64 old_cost, int64 cost);
extern void rate_clear_debt(QueueInfo *queue);
extern void rate_check_prepare(void);
extern void rate_at_commit(void);
extern void rate_at_abort(SubTransactionId subid);
extern void rate_compact_rows(QueueInfo *queue, RateKind kind, bool exact);
extern void rate_reset_usage(QueueInfo *queue);

#endif
