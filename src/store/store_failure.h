/* store_failure.h: the failed attempts of live jobs */
#ifndef JOBQ_STORE_FAILURE_H
#define JOBQ_STORE_FAILURE_H

#include "utils/jsonb.h"

#include "base/compat.h"
#include "store/store.h"

/*
 * Details of an expired lease whose token can still complete the job. The failure and dead_letter
 * tables both store these as three consecutive columns, in this order.
 */
typedef struct LostLease
{
	int64 token;
	TimestampTz started;
	text *worker; /* NULL if the worker is unnamed */
} LostLease;

/* The last failed attempt of a live job. */
typedef struct LastFailure
{
	ItemPointerData tid;
	int32 attempt;
	TimestampTz at;
	LostLease lease; /* token is 0 unless the lease expired */
	bool is_free;    /* true for a crash that didn't use an attempt */
} LastFailure;

/* A failed attempt to insert. */
typedef struct FailureRow
{
	int64 job_id;
	int32 queue_id;
	int32 attempt;
	TimestampTz at;
	const text *error;      /* validated and truncated, or NULL */
	const LostLease *lease; /* NULL if the attempt had no lease */
	bool is_free;           /* a crash that does not use an attempt */
	TimestampTz retry_at;   /* end of the backoff, or 0 if no retry follows */
} FailureRow;

extern void store_lost_lease_fill(TupleTableSlot *slot, int token_att, const LostLease *lease);
extern void store_lost_lease_read(TupleTableSlot *slot, int token_att, LostLease *lease);
extern void store_push_timestamp(JsonbInState *state, const char *key, TupleTableSlot *slot,
								 int attnum);
extern void store_failure_insert(const FailureRow *row);
extern bool store_failure_has_retry_at(Snapshot snapshot, int64 job_id, TimestampTz time);
extern bool store_failure_find_last(Snapshot snapshot, int64 job_id, LastFailure *last);
extern void store_failure_delete(const LastFailure *failure);
extern Datum store_failures_extract(int64 job_id, bool *isnull);
extern Datum store_failures_read(Snapshot snapshot, int64 job_id, bool *isnull, text **last_error,
								 int32 *last_attempt);
extern void store_failures_delete(int64 job_id);

#endif
