/*-------------------------------------------------------------------------
 *
 * unique_key.h
 *		Unique keys: finds out which job has a key, and takes and releases keys.
 *
 * A job has its key as long as the unique index contains its row, until the job ends or, if its
 * scope says so, until it starts. A key that is to stay taken after that has a window, a row in
 * jobq.unique_window.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_UNIQUE_KEY_H
#define JOBQ_UNIQUE_KEY_H

#include "jobq.h"

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* Looks up one key after another. */
typedef struct UniqueWork
{
	QueueInfo *queue;
	UniqueLookup lookup;
	StoreTable *window;
	UniqueHolder found;    /* the job that the last lookup has found with its key */
	int64 replaces_window; /* unique_insert() deletes the window of this job; 0: of none */
	bool windows;          /* the table of windows is not empty */
	bool wait;             /* wait for other transactions if they decide whether a key is free */
} UniqueWork;

extern void unique_begin(UniqueWork *u, QueueInfo *queue, StoreTable *job, bool wait);
extern void unique_end(UniqueWork *u);
extern bool unique_is_free(UniqueWork *u, const text *key, int64 for_job, int64 *holder);
extern TimestampTz unique_window_end(UniqueWork *u, const text *key, int64 *holder);
extern bool unique_has_window(UniqueWork *u, const text *key, int64 for_job, int64 *holder);
extern text *unique_next(UniqueWork *u, const text *from, const text *to);
extern bool unique_insert(UniqueWork *u, StoreTable *job, TupleTableSlot *row);
extern bool unique_has_new_window(UniqueWork *u, const text *key);
extern void unique_give_up(StoreTable *table, TupleTableSlot *job);
extern void unique_release_early(StoreTable *table, StoreTable **window, TupleTableSlot *job,
								 TimestampTz now);
extern void unique_release(StoreTable **window, TupleTableSlot *job, TimestampTz now);

#endif
