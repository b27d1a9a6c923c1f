/* schedule_define.h: creates a schedule, or changes its settings */
#ifndef JOBQ_SCHEDULE_DEFINE_H
#define JOBQ_SCHEDULE_DEFINE_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "shmem/shmem.h"

#define NUM_SCHEDULE_ARGS 18

extern bool schedule_define(DbSlot *db, FunctionCallInfo fcinfo, bool is_command,
							TimestampTz *next);

#endif
