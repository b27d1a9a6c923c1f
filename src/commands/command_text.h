/* command_text.h: splits a SQL command into statements, and validates it */
#ifndef JOBQ_COMMAND_TEXT_H
#define JOBQ_COMMAND_TEXT_H

#include "fmgr.h"
#include "nodes/pg_list.h"

#include "store/store_command.h"

extern bool command_is_commit(const Node *statement);
extern bool command_is_whole_part(Node *statement);
extern int command_part_end(const List *statements, int start);
extern bool command_uses_payload(const char *sql);
extern JobCommand command_from_arg(FunctionCallInfo fcinfo, int argno);

#endif
