/* test_transaction.h: lets a test run jobs enqueued in its own transaction */
#ifndef JOBQ_TEST_TRANSACTION_H
#define JOBQ_TEST_TRANSACTION_H

#include "cache/queue_cache.h"

extern void test_transaction_settle(void);
extern void test_transaction_catch_up(DbSlot *db, QueueInfo *queue);
extern void test_transaction_stash_actions(void);
extern void test_transaction_check_commit(void);
extern void test_transaction_at_subxact_end(SubTransactionId subid, SubTransactionId parent,
											bool committed);
extern void test_transaction_reset(void);

#endif
