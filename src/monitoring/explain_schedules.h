/* explain_schedules.h: schedule checks for problems() */
#ifndef JOBQ_EXPLAIN_SCHEDULES_H
#define JOBQ_EXPLAIN_SCHEDULES_H

#include "monitoring/reason.h"

extern void explain_schedules(ReasonList *list, Datum queue_ids, MemoryContext context);

#endif
