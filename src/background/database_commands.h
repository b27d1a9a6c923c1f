/* database_commands.h: lets a session drop, copy, rename or move a database that has jobq */
#ifndef JOBQ_DATABASE_COMMANDS_H
#define JOBQ_DATABASE_COMMANDS_H

#include "nodes/nodes.h"

extern Oid database_commands_prepare(Node *statement, bool top_level);

#endif
