/* role_ddl.h: REASSIGN OWNED and DROP OWNED */
#ifndef JOBQ_ROLE_DDL_H
#define JOBQ_ROLE_DDL_H

#include "nodes/parsenodes.h"

extern bool function_has_handler_signature(Oid function);
extern void mark_handlers_unconfirmed(const char *condition);
extern void role_ddl_record_owner_change(Oid function);
extern void role_ddl_check_drop(Oid role);
extern void role_ddl_pre_drop_owned(const DropOwnedStmt *statement);
extern void role_ddl_post_utility(Node *statement);

#endif
