/* owner_grants.h: GRANT and REVOKE by the owner of the database */
#ifndef JOBQ_OWNER_GRANTS_H
#define JOBQ_OWNER_GRANTS_H

#include "nodes/plannodes.h"

extern PlannedStmt *owner_grants_execute(PlannedStmt *pstmt);

#endif
