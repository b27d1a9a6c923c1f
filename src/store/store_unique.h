/* store_unique.h: unique keys and their time-limited reservations */
#ifndef JOBQ_STORE_UNIQUE_H
#define JOBQ_STORE_UNIQUE_H

#include "base/limits.h"
#include "store/store.h"

/* The job that currently owns a unique key. */
typedef struct UniqueKeyOwner
{
	int64 job_id;
	int64 batch;                  /* batch that the job belongs to, or 0 */
	TimestampTz expires;          /* DT_NOEND if the job never expires */
	char name[JOBQ_MAX_NAME + 1]; /* empty if the job has none */
} UniqueKeyOwner;

/* A time-limited reservation of a unique key. */
typedef struct UniqueWindow
{
	int64 job_id; /* 0 if the key is not reserved */
	TimestampTz until;
	char name[JOBQ_MAX_NAME + 1]; /* the job's name; empty if it has none */
} UniqueWindow;

typedef enum UniqueKeyState
{
	UNIQUE_KEY_FREE,
	UNIQUE_KEY_TAKEN,
	UNIQUE_KEY_BUSY /* depends on the outcome of an in-progress transaction */
} UniqueKeyState;

/* Index scan state, reused across a series of unique key lookups. */
typedef struct UniqueLookup
{
	StoreTable *job_table;
	SnapshotData dirty_snapshot;
	StoreScan key_scan;
	bool key_scan_open;
	StoreScan range_scan;
	bool range_scan_open;
} UniqueLookup;

extern int64 store_unique_find_job(StoreTable *t, int index, Snapshot snapshot, int32 queue_id,
								   const text *key, TupleTableSlot *row);
extern bool store_unique_keys_may_exist(StoreTable *t, int index, int32 queue_id);
extern void store_unique_begin(UniqueLookup *lookup, StoreTable *job);
extern void store_unique_end(UniqueLookup *lookup);
extern UniqueKeyState store_unique_find(UniqueLookup *lookup, int32 queue_id, const text *key,
										bool wait, UniqueKeyOwner *owner);
extern text *store_unique_next_key(UniqueLookup *lookup, int32 queue_id, const text *from,
								   const text *to);
extern UniqueWindow store_unique_window_find(StoreTable *window, Snapshot snapshot, int32 queue_id,
											 const text *key, TimestampTz now);
extern void store_unique_windows_delete(StoreTable *window, int32 queue_id, const text *key,
										int64 job_id, bool all_other_jobs);
extern void store_unique_window_insert(StoreTable *window, int32 queue_id, const text *key,
									   int64 job_id, const text *name, TimestampTz since,
									   TimestampTz until);

#endif
