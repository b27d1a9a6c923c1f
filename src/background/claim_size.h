/* claim_size.h: batch sizing for executor claims */
#ifndef JOBQ_CLAIM_SIZE_H
#define JOBQ_CLAIM_SIZE_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

extern int claim_size_choose(QueueSlot *slot);
extern void claim_size_record_run(int32 queue_id, TimestampTz start_time);

#endif
