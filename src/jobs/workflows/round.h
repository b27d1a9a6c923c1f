/* round.h: ending a job's round */
#ifndef JOBQ_ROUND_H
#define JOBQ_ROUND_H

#include "utils/jsonb.h"

#include "store/store.h"

/* A job's content for its next round. NULL keeps the current value. */
typedef struct NextRound
{
	const Jsonb *payload;
	const Jsonb *headers;
} NextRound;

extern void round_advance(StoreTable *table, TupleTableSlot *job, const NextRound *next);
extern void round_discard_children(int64 job_id);

#endif
