/* role_dependencies.h: makes DROP ROLE fail for the owner of a queue, schedule or handler */
#ifndef JOBQ_ROLE_DEPENDENCIES_H
#define JOBQ_ROLE_DEPENDENCIES_H

#include "nodes/parsenodes.h"

typedef enum RoleSyncResult
{
	ROLE_SYNC_DONE,
	ROLE_SYNC_INCOMPLETE, /* call again in a new transaction */
	ROLE_SYNC_LOCKED      /* blocked by a concurrent ACL change; retry later */
} RoleSyncResult;

extern bool role_owns_anything(Oid role);
extern RoleSyncResult role_dependencies_sync(void);
extern void role_dependencies_drop(const DropOwnedStmt *statement);

#endif
