/* owner_guard.h: prevents non-superusers from replacing or overloading jobq's objects */
#ifndef JOBQ_OWNER_GUARD_H
#define JOBQ_OWNER_GUARD_H

#include "nodes/parsenodes.h"

extern void owner_guard_check_object(Oid catalog, Oid object);
extern void owner_guard_check_members(const AlterExtensionContentsStmt *statement);

#endif
