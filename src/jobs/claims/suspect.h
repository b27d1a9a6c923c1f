/* suspect.h: limits how many repeatedly crashing jobs a worker may hold */
#ifndef JOBQ_SUSPECT_H
#define JOBQ_SUSPECT_H

#include "shmem/shmem.h"

/* How many more suspects a claim may take. Set db and worker, and end with suspect_quota_end(). */
typedef struct SuspectQuota
{
	DbSlot *db;
	const text *worker; /* NULL: it gave no name */
	bool initialized;   /* the claim has tried to lock the worker, and free is set */
	bool worker_locked;
	bool claimed_any; /* the claim has taken a suspect */
	int remaining;
} SuspectQuota;

extern int64 suspect_worker_hash(const text *worker);
extern bool suspect_quota_allows(SuspectQuota *quota, int crashes);
extern void suspect_quota_consume(SuspectQuota *quota, int crashes);
extern void suspect_quota_end(SuspectQuota *quota);

#endif
