/* lease.h: finds and locks leases by token, and deletes a lease along with its last job */
#ifndef JOBQ_LEASE_H
#define JOBQ_LEASE_H

#include "base/compat.h"

#include "fmgr.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* What a call did with one pair of job id and token. */
typedef enum ItemStatus
{
	ITEM_LISTED, /* nothing yet: the call has found the lease, which contains the job */
	ITEM_OK,
	ITEM_ALREADY, /* completed before, with this token */
	ITEM_LOST,
	ITEM_CANCEL, /* extended, but the job was cancelled and the worker should stop */
	ITEM_CANCELLED,
	ITEM_TOO_LARGE,    /* nothing: the result is larger than the queue allows */
	ITEM_DRAIN,        /* extended, but the worker must give up the group */
	ITEM_OUT_OF_ORDER, /* nothing: an earlier job of the group has not ended */
	ITEM_RETRY,
	ITEM_DEAD,
	ITEM_BLOCKED, /* dead, and blocks its group */
	NUM_ITEM_STATUS
} ItemStatus;

typedef struct TokenItems TokenItems;

/*
 * A pair of job id and token that the caller of an SQL function has passed. There can be 100,000 of
 * them, so this is kept small.
 */
typedef struct LeaseItem
{
	int64 job_id;
	int64 token;
	Jsonb *result;                 /* for complete only */
	const struct Failure *failure; /* for fail only (transition.h) */
	TokenItems *token_items;
	ItemStatus status;
	int16 position; /* of the job in the arrays of the lease */
	bool trusted;   /* jobq itself makes the call, so do not check the user's privileges */
} LeaseItem;

/* All pairs with the same token. */
struct TokenItems
{
	Lease lease;
	bool deleted;  /* by this call, because the pairs name all of its jobs */
	bool ended;    /* a group lease that must be deleted */
	uint64 listed; /* a bit for each position whose pair lease_acquire() has left ITEM_LISTED */
	LeaseItem **items;
	int n;
};

/* What a call needs the leases for. */
typedef enum LeaseUse
{
	LEASE_USE_FIND, /* keeps its job active: locks nothing */
	LEASE_USE_OWN,  /* may end jobs later: locks the lease of a group exclusively */
	LEASE_USE_END,  /* ends jobs: the same, but deletes a lease if the pairs name all of its jobs */
	LEASE_USE_COMPLETE /* the same, but the next jobs of a group stay in the lease */
} LeaseUse;

/* The pairs of a call, and the leases that they name. */
typedef struct LeaseList
{
	StoreTable *lease;
	TokenItems *tokens;
	int ntokens;
	bool jobs_locked; /* by lease_lock_jobs() */
} LeaseList;

extern int64 lease_length(const QueueInfo *queue, int64 asked, int64 group_id, int64 of_group);
extern void lease_acquire(LeaseList *list, LeaseItem *items, int n, LeaseUse use);
extern void lease_lock_jobs(LeaseList *list, StoreTable *job, bool completes);
extern bool lease_take_job(LeaseList *list, StoreTable *job, const LeaseItem *item,
						   TupleTableSlot *slot);
extern void lease_delete_empty(LeaseList *list, StoreTable *job);
extern void lease_close(LeaseList *list);
extern void lease_open(LeaseList *list, LeaseItem *items, int n);
extern bool lease_item_allowed(const LeaseItem *item, int32 queue_id);
extern bool lease_result_too_large(const Lease *lease, const LeaseItem *item);
extern int lease_listed_items(const TokenItems *t);
extern int lease_position(const Lease *lease, int64 job_id);
extern const char *item_status_name(ItemStatus status);
extern LeaseItem *lease_items_args(FunctionCallInfo fcinfo, int *n);
extern void lease_items_result(FunctionCallInfo fcinfo, LeaseItem *items, int n);
JOBQ_NORETURN extern void lease_lost(int64 job_id);

/*
 * Returns the token. null becomes 0, which no lease has. So the call answers as for any wrong
 * token.
 */
static inline int64
token_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? 0 : PG_GETARG_INT64(argno);
}

#endif
