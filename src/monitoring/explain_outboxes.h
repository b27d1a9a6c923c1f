/* explain_outboxes.h: outbox checks for problems() */
#ifndef JOBQ_EXPLAIN_OUTBOXES_H
#define JOBQ_EXPLAIN_OUTBOXES_H

#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

extern void explain_outboxes(ReasonList *list, const QueueStats *stats, int n, int64 min_wait);

#endif
