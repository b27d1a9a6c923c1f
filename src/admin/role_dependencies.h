/* role_dependencies.h: makes DROP ROLE fail for the owner of a queue, schedule or handler */
#ifndef JOBQ_ROLE_DEPENDENCIES_H
#define JOBQ_ROLE_DEPENDENCIES_H

#include "nodes/parsenodes.h"

typedef enum SyncResult
{
	SYNC_DONE,
	SYNC_MORE,  /* call again in a new transaction */
	SYNC_LOCKED /* another transaction is changing the dependencies: call again later */
} SyncResult;

extern bool role_owns_anything(Oid role);
extern SyncResult role_dependencies_sync(void);
extern void role_dependencies_drop(const DropOwnedStmt *statement);

#endif
