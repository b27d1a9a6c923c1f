/* test_clock.h: an adjustable clock for test databases */
#ifndef JOBQ_TEST_CLOCK_H
#define JOBQ_TEST_CLOCK_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

extern void test_clock_attach(DbSlot *db);
extern bool test_clock_is_stale(void);
extern void test_clock_set(int64 offset_usecs, bool local);
extern void test_clock_reset_local(void);
extern TimestampTz test_clock_to_server(TimestampTz t);

#endif
