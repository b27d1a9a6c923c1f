/* lease.h: finds and locks leases by token, and deletes a lease along with its last job */
#ifndef JOBQ_LEASE_H
#define JOBQ_LEASE_H

#include "base/compat.h"

#include "fmgr.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* What a call did with one pair of job id and token. */
typedef enum LeaseItemStatus
{
	ITEM_MATCHED, /* nothing yet: the call has found the lease, which contains the job */
	ITEM_OK,
	ITEM_ALREADY_COMPLETED, /* completed before, with this token */
	ITEM_LOST,
	ITEM_CANCEL_REQUESTED, /* extended, but the job was cancelled and the worker should stop */
	ITEM_CANCELLED,
	ITEM_RESULT_TOO_LARGE, /* nothing: the result is larger than the queue allows */
	ITEM_DRAIN_REQUESTED,  /* extended, but the worker must give up the group */
	ITEM_OUT_OF_ORDER,     /* nothing: an earlier job of the group has not ended */
	ITEM_RETRY,
	ITEM_DEAD,
	ITEM_BLOCKED, /* dead, and blocks its group */
	NUM_ITEM_STATUS
} LeaseItemStatus;

typedef struct LeaseEntry LeaseEntry;

/*
 * A pair of job id and token that the caller of an SQL function has passed. There can be 100,000 of
 * them, so this is kept small.
 */
typedef struct LeaseItem
{
	int64 job_id;
	int64 token;
	Jsonb *result;                    /* for complete only */
	const struct JobFailure *failure; /* for fail only (transition.h) */
	LeaseEntry *entry;
	LeaseItemStatus status;
	int16 position; /* of the job in the arrays of the lease */
	bool
		skip_privilege_check; /* jobq itself makes the call, so do not check the user's privileges */
} LeaseItem;

/* All pairs with the same token. */
struct LeaseEntry
{
	Lease lease;
	bool deleted;      /* by this call, because the pairs name all of its jobs */
	bool needs_delete; /* a group lease that must be deleted */
	uint64
		matched_mask; /* a bit for each position whose pair lease_list_acquire() has left ITEM_MATCHED */
	LeaseItem **items;
	int nitems;
};

/* What a call needs the leases for. */
typedef enum LeaseIntent
{
	LEASE_INTENT_READ, /* keeps its job active: locks nothing */
	LEASE_INTENT_LOCK, /* may end jobs later: locks the lease of a group exclusively */
	LEASE_INTENT_FINISH, /* ends jobs: the same, but deletes a lease if the pairs name all of its jobs */
	LEASE_INTENT_COMPLETE /* the same, but the next jobs of a group stay in the lease */
} LeaseIntent;

/* The pairs of a call, and the leases that they name. */
typedef struct LeaseList
{
	StoreTable *lease_table;
	LeaseEntry *entries;
	int nentries;
	bool jobs_locked; /* by lease_lock_jobs() */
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
extern bool lease_item_allowed(const LeaseItem *item, int32 queue_id);
extern bool lease_result_too_large(const Lease *lease, const LeaseItem *item);
extern int lease_count_matched_items(const LeaseEntry *entry);
extern int lease_job_position(const Lease *lease, int64 job_id);
extern const char *lease_item_status_name(LeaseItemStatus status);
extern LeaseItem *lease_items_from_args(FunctionCallInfo fcinfo, int *n);
extern void lease_items_emit_rows(FunctionCallInfo fcinfo, LeaseItem *items, int n);
JOBQ_NORETURN extern void report_lease_lost(int64 job_id);

/*
 * Returns the token. null becomes 0, which no lease has. So the call answers as for any wrong
 * token.
 */
static inline int64
get_token_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? 0 : PG_GETARG_INT64(argno);
}

#endif
