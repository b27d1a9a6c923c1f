/* group_hold.h: groups that the scheduler temporarily cannot add jobs to */
#ifndef JOBQ_GROUP_HOLD_H
#define JOBQ_GROUP_HOLD_H

#include "datatype/timestamp.h"

extern void group_hold_add(int32 queue_id, const text *key, TransactionId blocker_xid);
extern bool group_holds_exist(void);
extern TimestampTz group_hold_check(int32 queue_id, const text *key, TimestampTz due);
extern void group_holds_begin_pass(int32 queue_id);
extern void group_holds_end_pass(int32 queue_id);

#endif
