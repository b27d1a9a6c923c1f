/* problems.h: reports conditions that block jobs or need attention */
#ifndef JOBQ_PROBLEMS_H
#define JOBQ_PROBLEMS_H

#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

extern void problems_explain_group(ReasonList *list, QueueStats *stats);

#endif
