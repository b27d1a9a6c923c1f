/* commit_wait.h: time-limited lock waits during pre-commit */
#ifndef JOBQ_COMMIT_WAIT_H
#define JOBQ_COMMIT_WAIT_H

#include "storage/lock.h"

extern void commit_wait_set_timeout(int timeout_ms);
extern void commit_wait_begin(void);
extern void commit_wait_end(void);
extern void commit_acquire_lock(const LOCKTAG *tag, LOCKMODE mode);
extern void commit_wait_for_xact(TransactionId xid);

#endif
