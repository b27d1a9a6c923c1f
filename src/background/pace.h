/* pace.h: how many jobs an executor takes at once */
#ifndef JOBQ_PACE_H
#define JOBQ_PACE_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

extern int pace_batch_size(QueueSlot *slot);
extern void pace_note_run(int32 queue_id, TimestampTz began);

#endif
