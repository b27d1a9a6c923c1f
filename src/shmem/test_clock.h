/* test_clock.h: the clock of a database that is marked as a test, which can be set forward */
#ifndef JOBQ_TEST_CLOCK_H
#define JOBQ_TEST_CLOCK_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

extern void test_clock_use(DbSlot *db);
extern bool test_clock_missed(void);
extern void test_clock_set(int64 ahead, bool local);
extern void test_clock_end_local(void);
extern TimestampTz test_clock_to_server(TimestampTz t);

#endif
