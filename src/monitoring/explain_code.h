/* explain_code.h: handlers that cannot run */
#ifndef JOBQ_EXPLAIN_CODE_H
#define JOBQ_EXPLAIN_CODE_H

#include "cache/handler_cache.h"
#include "monitoring/reason.h"

extern void explain_handler(ReasonList *list, const QueueInfo *queue, const Handler *handler);
extern void explain_handlers(ReasonList *list, QueueInfo *queue);
extern void explain_code(ReasonList *list, Datum queue_ids);

#endif
