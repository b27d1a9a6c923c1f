/* command_declaration.h: reads what schedule_sql() has stored */
#ifndef JOBQ_COMMAND_DECLARATION_H
#define JOBQ_COMMAND_DECLARATION_H

#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store_command.h"

/* A scheduled command, as one call of schedule_sql() has left it. */
typedef struct CommandDeclaration
{
	JobCommand command;
	int64 first_job; /* as in HandlerInfo */
	Jsonb *payload;
	char *timezone;
} CommandDeclaration;

extern bool command_declaration_read(const QueueInfo *queue, CommandDeclaration *declaration);

#endif
