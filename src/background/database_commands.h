/* database_commands.h: support for dropping, copying, renaming or moving a jobq database */
#ifndef JOBQ_DATABASE_COMMANDS_H
#define JOBQ_DATABASE_COMMANDS_H

#include "nodes/nodes.h"

extern Oid database_commands_prepare(Node *statement, bool top_level);

#endif
