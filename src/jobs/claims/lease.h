/* lease.h: looking up and locking leases by token, and deleting them once they are empty */
#ifndef JOBQ_LEASE_H
#define JOBQ_LEASE_H

#include "base/compat.h"

#include "fmgr.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_lease.h"

/* Result of processing one (job ID, token) pair */
typedef enum LeaseItemStatus
{
	ITEM_MATCHED, /* job found in its lease, but not yet processed */
	ITEM_OK,
	ITEM_ALREADY_COMPLETED, /* previously completed with the same token */
	ITEM_LOST,
	ITEM_CANCEL_REQUESTED, /* lease extended, but the job was cancelled and should stop */
	ITEM_CANCELLED,
	ITEM_RESULT_TOO_LARGE, /* rejected: result exceeds the queue's limit */
	ITEM_DRAIN_REQUESTED,  /* lease extended, but the worker must hand over the group */
	ITEM_OUT_OF_ORDER,     /* rejected: an earlier job in the group is unfinished */
	ITEM_RETRY,
	ITEM_DEAD,
	ITEM_BLOCKED, /* dead, and now blocking its group */
	NUM_ITEM_STATUS
} LeaseItemStatus;

typedef struct LeaseEntry LeaseEntry;

/*
 * A (job ID, token) pair passed to an SQL function. Keep this small, since one call can have
 * 100,000 of them.
 */
typedef struct LeaseItem
{
	int64 job_id;
	int64 token;
	Jsonb *result;                    /* used only by complete() */
	const struct JobFailure *failure; /* used only by fail(); see transition.h */
	LeaseEntry *entry;
	LeaseItemStatus status;
	int16 position;            /* job's index in the lease's arrays */
	bool skip_privilege_check; /* true for internal calls */
} LeaseItem;

/* A lease, and all the LeaseItems that refer to it */
struct LeaseEntry
{
	Lease lease;
	/* True if we deleted the lease row because this call is finishing all of its jobs. */
	bool deleted;
	/* For a group lease, true if lease_delete_empty() should delete the row. */
	bool needs_delete;
	uint64 matched_mask; /* bitmask of the lease's jobs that the items refer to */
	LeaseItem **items;
	int nitems;
};

/* What the caller intends to do with the jobs, which determines how their leases are locked */
typedef enum LeaseIntent
{
	/* Jobs stay active. No locks are taken. */
	LEASE_INTENT_READ,
	/* Jobs may be finished later. Group leases are locked exclusively. */
	LEASE_INTENT_LOCK,
	/* Like LEASE_INTENT_LOCK, but if all of a lease's jobs are finishing, delete the lease. */
	LEASE_INTENT_FINISH,
	/*
	 * Like LEASE_INTENT_FINISH, but the remaining jobs in a group lease stay active instead of
	 * returning to the backlog.
	 */
	LEASE_INTENT_COMPLETE
} LeaseIntent;

/* The (job ID, token) pairs passed to one SQL function call, grouped by lease */
typedef struct LeaseList
{
	StoreTable *lease_table;
	LeaseEntry *entries;
	int nentries;
	bool jobs_locked; /* has lease_lock_jobs() been called? */
} LeaseList;

extern int64 lease_choose_duration(const QueueInfo *queue, int64 requested_usecs, int64 group_id,
								   int64 group_usecs);
extern void lease_list_acquire(LeaseList *list, LeaseItem *items, int n, LeaseIntent intent);
extern void lease_lock_jobs(LeaseList *list, StoreTable *job_table, bool is_completion);
extern bool lease_lock_item_job(LeaseList *list, StoreTable *job_table, const LeaseItem *item,
								TupleTableSlot *slot);
extern void lease_delete_empty(LeaseList *list, StoreTable *job_table);
extern void lease_list_close(LeaseList *list);
extern void lease_list_open(LeaseList *list, LeaseItem *items, int n);
extern bool lease_user_may_finish_jobs(const LeaseItem *item, int32 queue_id);
extern bool lease_result_too_large(const Lease *lease, const LeaseItem *item);
extern int lease_count_matched_items(const LeaseEntry *entry);
extern int lease_job_position(const Lease *lease, int64 job_id);
extern const char *lease_item_status_name(LeaseItemStatus status);
extern LeaseItem *lease_items_from_args(FunctionCallInfo fcinfo, int *n);
extern void lease_items_emit_rows(FunctionCallInfo fcinfo, LeaseItem *items, int n);
JOBQ_NORETURN extern void report_lease_lost(int64 job_id);

/*
 * Fetch a token argument. NULL is mapped to 0, which matches no lease, so it is treated like any
 * other invalid token.
 */
static inline int64
get_token_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? 0 : PG_GETARG_INT64(argno);
}

#endif
