/* store_outcome.h: members, and the outcomes that are retained for them */
#ifndef JOBQ_STORE_OUTCOME_H
#define JOBQ_STORE_OUTCOME_H

#include "utils/jsonb.h"

#include "store/job_outcome.h"
#include "store/store.h"

/* A finished job's outcome, retained for its dependents. Any of the pointers may be NULL. */
typedef struct OutcomeRow
{
	int64 job_id;
	TimestampTz ended;
	TimestampTz check_at; /* the row is retained at least until this time */
	int32 queue_id;
	JobOutcome outcome;
	const text *enqueued_by;
	const text *name;
	const Jsonb *result;
	const text *error;
	int64 revived; /* set by outcome_record_revival(), otherwise 0 */
	/* For a schedule's run, when its last attempt began and ended. 0 if it wasn't running. */
	TimestampTz started;
	TimestampTz stopped;
} OutcomeRow;

/* The boolean columns of jobq_internal.member. */
typedef struct MemberFlags
{
	bool in_after;
	bool child;
	bool unknown;
} MemberFlags;

extern bool store_members_exist(void);
extern bool store_member_find(Snapshot snapshot, int64 batch, int64 job_id, MemberFlags *row);
extern void store_member_fill(TupleTableSlot *slot, int32 queue_id, int64 batch, int64 job_id,
							  bool in_after, TimestampTz check_at);
extern void store_members_scan(StoreScan *scan, StoreTable *member, Snapshot snapshot, int64 batch,
							   int64 from_job);
extern bool store_job_is_batch_member(Snapshot snapshot, int64 batch, int64 job_id);
extern void store_member_unset_child(int64 batch, int64 job_id);
extern bool store_job_is_child(Snapshot snapshot, int64 parent, int64 job_id);
extern bool store_job_is_referenced(StoreTable *member, Snapshot snapshot, int64 job_id);
extern int64 store_member_next(Snapshot snapshot, int64 batch, int64 from_job);
extern void store_outcome_insert(StoreTable *outcome, const OutcomeRow *row);
extern int64 store_last_revival(Snapshot snapshot, int64 job_id);
extern int64 store_last_revival_by_others(Snapshot snapshot, int64 job_id);
extern bool store_outcome_find_awaited(Snapshot snapshot, int64 job_id, OutcomeRow *row);
extern bool store_outcome_find_summary(Snapshot snapshot, int64 job_id, OutcomeRow *row);
extern bool store_outcome_find(Snapshot snapshot, int64 job_id, OutcomeRow *row);

#endif
