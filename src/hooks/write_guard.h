/* write_guard.h: prevents non-superusers from writing directly to jobq's tables */
#ifndef JOBQ_WRITE_GUARD_H
#define JOBQ_WRITE_GUARD_H

#include "commands/trigger.h"

extern void write_guard_check(const TriggerData *trigger);
extern void write_guard_check_copy(Oid relid);

#endif
