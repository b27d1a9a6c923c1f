/* explain_handlers.h: diagnoses in-database handlers that cannot run */
#ifndef JOBQ_EXPLAIN_HANDLERS_H
#define JOBQ_EXPLAIN_HANDLERS_H

#include "cache/handler_cache.h"
#include "monitoring/reason.h"

extern void explain_handler(ReasonList *list, const QueueInfo *queue, const HandlerInfo *handler);
extern void explain_handlers(ReasonList *list, QueueInfo *queue);
extern void explain_handler_problems(ReasonList *list, Datum queue_ids);

#endif
