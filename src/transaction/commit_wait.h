/* commit_wait.h: waits for locks just before a commit */
#ifndef JOBQ_COMMIT_WAIT_H
#define JOBQ_COMMIT_WAIT_H

#include "storage/lock.h"

extern void commit_wait_limit(int timeout);
extern void commit_wait_begin(void);
extern void commit_wait_end(void);
extern void commit_lock(const LOCKTAG *tag, LOCKMODE mode);
extern void commit_wait_for(TransactionId xid);

#endif
