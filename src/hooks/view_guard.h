/* view_guard.h: names the function to call when a statement writes a view of jobq */
#ifndef JOBQ_VIEW_GUARD_H
#define JOBQ_VIEW_GUARD_H

#include "nodes/nodes.h"

extern void view_guard_init(void);
extern void view_guard_check(Oid relid, CmdType command);

#endif
