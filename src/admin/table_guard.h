/* table_guard.h: refuses changes to jobq's tables that jobq cannot honour */
#ifndef JOBQ_TABLE_GUARD_H
#define JOBQ_TABLE_GUARD_H

extern void table_guard_init(void);

#endif
