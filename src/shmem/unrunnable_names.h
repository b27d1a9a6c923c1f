/* unrunnable_names.h: which workers have recently released or run the jobs with a name */
#ifndef JOBQ_UNRUNNABLE_NAMES_H
#define JOBQ_UNRUNNABLE_NAMES_H

#include "shmem/shmem.h"

/* What a worker has done with a job */
typedef enum NameEvent
{
	NAME_NO_HANDLER,
	NAME_NO_TRANSACTION,
	NAME_RAN_AFTER_RELEASE, /* ran it, after another worker had no handler */
	NAME_RAN
} NameEvent;

extern void unrunnable_names_record(QueueSlot *slot, const text *name, const text *worker,
									NameEvent event, TimestampTz now);
extern UnrunnableName unrunnable_names_find(QueueSlot *slot, const char *name);
extern int unrunnable_names_read(QueueSlot *slot, UnrunnableName *names);
extern WorkerSighting worker_sighting(const char *worker, TimestampTz at);
extern bool worker_sighting_matches(WorkerSighting sighting, const WorkerReport *report);
extern bool worker_sighting_has_name(WorkerSighting sighting, const char *worker);

#endif
