/* write_guard.h: lets only superusers write jobq's tables */
#ifndef JOBQ_WRITE_GUARD_H
#define JOBQ_WRITE_GUARD_H

#include "nodes/parsenodes.h"
#include "tcop/cmdtag.h"

extern void write_guard_init(void);
extern bool write_guard_check(Oid relid, AclMode privileges);
extern bool write_guard_copy(const CopyStmt *copy, Oid relid, QueryCompletion *completion);

#endif
