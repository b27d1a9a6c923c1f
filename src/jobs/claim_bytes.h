/* claim_bytes.h: limits the size of what one call delivers */
#ifndef JOBQ_CLAIM_BYTES_H
#define JOBQ_CLAIM_BYTES_H

#include "jobq.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* How many more bytes a call may deliver. Set left, and end with claim_bytes_end(). */
typedef struct ClaimBytes
{
	int64 left;
	StoreTable *job; /* opened when it is first needed */
	TupleTableSlot *slot;
} ClaimBytes;

/* Returns true if the call must take no more jobs. NULL: it has no limit. */
static inline bool
claim_bytes_reached(const ClaimBytes *bytes)
{
	return bytes && bytes->left <= 0;
}

extern void claim_bytes_add(ClaimBytes *bytes, QueueInfo *queue, Snapshot snapshot, Ticket *ticket);
extern void claim_bytes_end(ClaimBytes *bytes);

#endif
