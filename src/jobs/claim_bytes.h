/* claim_bytes.h: limits the size and the cost of what one call delivers */
#ifndef JOBQ_CLAIM_BYTES_H
#define JOBQ_CLAIM_BYTES_H

#include "jobq.h"

#include "cache/queue_cache.h"
#include "store/store.h"

#define CLAIM_ANY_SIZE PG_INT64_MAX

/* How much more a call may deliver. Set the limits, and end with claim_bytes_end(). */
typedef struct ClaimBytes
{
	int64 left;      /* bytes; CLAIM_ANY_SIZE: no limit */
	int64 share;     /* this limit is not reached if all jobs have so many bytes */
	int64 max_cost;  /* for which the rates of the queue have room; 0: no limit */
	int64 cost;      /* of the jobs so far, if there is a limit */
	StoreTable *job; /* opened when it is first needed */
	TupleTableSlot *slot;
} ClaimBytes;

/* Returns true if the call must take no more jobs. NULL: it has no limit. */
static inline bool
claim_bytes_reached(const ClaimBytes *bytes)
{
	return bytes && (bytes->left <= 0 || (bytes->max_cost > 0 && bytes->cost >= bytes->max_cost));
}

extern void claim_bytes_add(ClaimBytes *bytes, QueueInfo *queue, Snapshot snapshot, Ticket *ticket);
extern void claim_bytes_end(ClaimBytes *bytes);

#endif
