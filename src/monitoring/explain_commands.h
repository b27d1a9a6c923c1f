/* explain_commands.h: diagnose SQL commands that are waiting, or that raised a warning */
#ifndef JOBQ_EXPLAIN_COMMANDS_H
#define JOBQ_EXPLAIN_COMMANDS_H

#include "cache/queue_cache.h"
#include "monitoring/reason.h"

extern void explain_command_capacity(ReasonList *list, const QueueInfo *queue);
extern void explain_command_warnings(ReasonList *list, Datum queue_ids, MemoryContext context);
extern void explain_command_error(Reason *problem);

#endif
