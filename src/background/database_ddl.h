/* database_ddl.h: support for dropping, copying, renaming or moving a jobq database */
#ifndef JOBQ_DATABASE_DDL_H
#define JOBQ_DATABASE_DDL_H

#include "nodes/nodes.h"

extern Oid database_ddl_prepare(Node *statement, bool top_level);

#endif
