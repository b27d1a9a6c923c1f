/* unique_key.h: finds the holder of a unique key, and passes the key on to another job */
#ifndef JOBQ_UNIQUE_KEY_H
#define JOBQ_UNIQUE_KEY_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* What a key can have apart from a live holder. An id of 0 means none. */
typedef struct KeyTraces
{
	int64 dead; /* its holder, if that is dead */
	int64 leaving;
	UniqueWindow reserved; /* the reservation that runs now */
} KeyTraces;

/* Looks up one key after another. */
typedef struct UniqueWork
{
	QueueInfo *queue;
	bool wait;      /* wait for other transactions if they decide whether a key is free */
	int64 redriven; /* the dead job that is to get the key, or 0 */
	UniqueLookup lookup;
	StoreTable *dead;
	StoreTable *window;
	bool any_dead; /* these three are false if no key has such a trace */
	bool any_leaving;
	bool any_reserved;

	/* What the last lookup has found. */
	UniqueHolder found; /* job_id is 0 if the key has no live holder */
	KeyTraces traces;
	TupleTableSlot *dead_row;
	TupleTableSlot *leaving_row;
} UniqueWork;

/* A job that a call is going to lock. */
typedef struct JobToLock
{
	int64 id;
	int32 queue_id;
	const text *key;    /* or NULL */
	const Lease *lease; /* if the job is active */
} JobToLock;

static inline int
compare_keys(const text *x, const text *y)
{
	int xlen = VARSIZE_ANY_EXHDR(x);
	int ylen = VARSIZE_ANY_EXHDR(y);
	int result = memcmp(VARDATA_ANY(x), VARDATA_ANY(y), Min(xlen, ylen));

	return result != 0 ? result : xlen - ylen;
}

extern void unique_sort_for_locks(JobToLock *jobs, int n);
extern void unique_begin(UniqueWork *u, QueueInfo *queue, StoreTable *job, bool wait);
extern void unique_expect(UniqueWork *u, int nkeys);
extern void unique_end(UniqueWork *u);
extern bool unique_find_traces(UniqueWork *u, const text *key);
extern bool unique_is_free(UniqueWork *u, const text *key, int64 *holder);
extern text *unique_next(UniqueWork *u, const text *from, const text *to);
extern bool unique_lock_traces(UniqueWork *u);
extern bool unique_must_wait(const UniqueWork *u, const text *group_key);
extern bool unique_insert(UniqueWork *u, TupleTableSlot *row);
extern TimestampTz unique_reserved_until(const UniqueWork *u, int64 job_id);
extern void unique_reserve(UniqueWork *u, const text *key, int64 job_id, TimestampTz now,
						   int64 length);

#endif
