/* owner_guard.h: lets only a superuser change what jobq's names mean */
#ifndef JOBQ_OWNER_GUARD_H
#define JOBQ_OWNER_GUARD_H

#include "nodes/parsenodes.h"

extern void owner_guard_check_object(Oid catalog, Oid object);
extern void owner_guard_check_members(const AlterExtensionContentsStmt *statement);

#endif
