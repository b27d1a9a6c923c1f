/* suspect.h: limits how many repeatedly crashing jobs a worker may hold */
#ifndef JOBQ_SUSPECT_H
#define JOBQ_SUSPECT_H

#include "shmem/shmem.h"

/*
 * Tracks how many more suspects a worker may claim. The caller must initialize db and worker, and
 * call suspect_quota_end() after the claim.
 */
typedef struct SuspectQuota
{
	DbSlot *db;
	const text *worker; /* worker name, or NULL if unnamed */
	bool initialized;   /* are worker_locked and remaining valid? */
	bool worker_locked;
	bool claimed_suspect; /* have we claimed a suspect? */
	int remaining;
} SuspectQuota;

extern int64 suspect_worker_hash(const text *worker);
extern bool suspect_quota_allows(SuspectQuota *quota, int crashes);
extern void suspect_quota_consume(SuspectQuota *quota, int crashes);
extern void suspect_quota_end(SuspectQuota *quota);

#endif
