/* command_text.h: splits a SQL command into statements, and validates it */
#ifndef JOBQ_COMMAND_TEXT_H
#define JOBQ_COMMAND_TEXT_H

#include "fmgr.h"
#include "nodes/pg_list.h"

#include "store/store_command.h"

extern int command_count_leading_sets(const List *statements);
extern JobCommand command_from_arg(FunctionCallInfo fcinfo, int argno);

#endif
