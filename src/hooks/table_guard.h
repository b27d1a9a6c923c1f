/* table_guard.h: rejects unsupported DDL on jobq's tables */
#ifndef JOBQ_TABLE_GUARD_H
#define JOBQ_TABLE_GUARD_H

#include "postgres.h"

#include "catalog/objectaccess.h"
#include "nodes/nodes.h"

extern void table_guard_check_object(ObjectAccessType access, Oid catalog, Oid object);
extern Oid table_guard_begin(Node *statement);
extern void table_guard_end(Oid relid);

#endif
