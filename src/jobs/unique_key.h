/* unique_key.h: finding a unique key's owner, and transferring the key to another job */
#ifndef JOBQ_UNIQUE_KEY_H
#define JOBQ_UNIQUE_KEY_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_lease.h"
#include "store/store_unique.h"

/*
 * Even if no live job owns a unique key, a new job can conflict with a dead job, a previous owner
 * that is still running, or a reservation. A job ID of 0 means no conflict of that kind.
 */
typedef struct UniqueKeyConflicts
{
	int64 dead_job_id; /* dead job that still owns the key */
	int64 outgoing_job_id;
	UniqueWindow reservation; /* reservation currently in effect */
} UniqueKeyConflicts;

/* State for a series of unique key lookups in one queue */
typedef struct UniqueKeyContext
{
	QueueInfo *queue;
	bool wait;             /* wait for concurrent transactions that affect the key? */
	int64 redriven_job_id; /* dead job being redriven, or 0 */
	UniqueLookup lookup;
	StoreTable *dead_letter;
	StoreTable *unique_window;
	/* Which kinds of conflicts might exist? If a flag is false, lookups skip that check. */
	bool has_dead_jobs;
	bool has_outgoing_jobs;
	bool has_reservations;

	/* Results of the last lookup */
	UniqueKeyOwner owner;   /* job_id is 0 if the key has no live owner */
	const char *owner_name; /* name of the job that has or reserved the key; empty if none */
	UniqueKeyConflicts conflicts;
	TupleTableSlot *dead_row;
	TupleTableSlot *outgoing_row;
} UniqueKeyContext;

/* A job to be locked; see sort_jobs_in_lock_order() */
typedef struct JobToLock
{
	int64 id;
	int32 queue_id;
	const text *key;    /* unique key, or NULL */
	const Lease *lease; /* the job's lease, if it is active */
} JobToLock;

static inline int
compare_keys(const text *x, const text *y)
{
	int xlen = VARSIZE_ANY_EXHDR(x);
	int ylen = VARSIZE_ANY_EXHDR(y);
	int result = memcmp(VARDATA_ANY(x), VARDATA_ANY(y), Min(xlen, ylen));

	return result != 0 ? result : xlen - ylen;
}

extern void sort_jobs_in_lock_order(JobToLock *jobs, int n);
extern void unique_key_begin(UniqueKeyContext *ctx, QueueInfo *queue, StoreTable *job, bool wait);
extern void unique_key_prepare_lookups(UniqueKeyContext *ctx, int nkeys);
extern void unique_key_end(UniqueKeyContext *ctx);
extern bool unique_key_find_conflicts(UniqueKeyContext *ctx, const text *key);
extern bool unique_key_is_free(UniqueKeyContext *ctx, const text *key, int64 *owner_id);
extern text *unique_key_next_in_range(UniqueKeyContext *ctx, const text *from, const text *to);
extern bool unique_key_lock_conflicts(UniqueKeyContext *ctx);
extern bool unique_key_must_wait(const UniqueKeyContext *ctx, const text *group_key);
extern bool unique_key_insert_owner(UniqueKeyContext *ctx, TupleTableSlot *row);
extern TimestampTz unique_key_reserved_until(const UniqueKeyContext *ctx, int64 job_id);
extern void unique_key_reserve(UniqueKeyContext *ctx, const text *key, int64 job_id,
							   const text *name, TimestampTz now, int64 duration_usecs);

#endif
