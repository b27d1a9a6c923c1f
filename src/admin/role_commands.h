/* role_commands.h: REASSIGN OWNED and DROP OWNED */
#ifndef JOBQ_ROLE_COMMANDS_H
#define JOBQ_ROLE_COMMANDS_H

#include "nodes/parsenodes.h"

extern bool function_may_be_used(Oid function);
extern void code_unconfirm(const char *condition);
extern void role_commands_note_function(Oid function);
extern void role_commands_prepare_drop(const DropOwnedStmt *statement);
extern void role_commands_follow(Node *statement);

#endif
