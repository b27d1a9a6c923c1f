/* owner_grants.h: GRANT and REVOKE issued by the database owner */
#ifndef JOBQ_OWNER_GRANTS_H
#define JOBQ_OWNER_GRANTS_H

#include "nodes/plannodes.h"

extern PlannedStmt *owner_grants_execute(PlannedStmt *pstmt);

#endif
