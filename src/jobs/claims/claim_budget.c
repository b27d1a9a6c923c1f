/*-------------------------------------------------------------------------
 *
 * claim_budget.c
 *		Limits on the total size and cost of the jobs returned by one call.
 *
 * A worker that asks for a thousand jobs can't know whether they will be large or expensive. We
 * measure each job as we claim it, rather than trimming the result afterward, because a deleted
 * ticket can't be restored to its position in the queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"

#include "base/json_size.h"
#include "base/lanes.h"
#include "jobs/claims/claim_budget.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"

/* Return the size of a jsonb value, measured the same way as for max_payload_bytes. */
static int64
jsonb_datum_size(Datum datum, bool isnull)
{
	return isnull ? 0 : json_datum_size(datum);
}

/*
 * Charge a newly claimed job to the budget: its cost, and the size of its payload, headers and
 * steps. An expired job won't start, so its cost is not charged.
 */
void
claim_budget_charge(ClaimBudget *budget, QueueInfo *queue, Snapshot snapshot, Ticket *ticket)
{
	TimestampTz now = 0;
	Datum datum;
	bool isnull;

	/* Fast path: fetching each row would slow down a claim of many small jobs by about 10%. */
	if (ticket->bytes > 0 && ticket->bytes <= budget->bytes_per_job && budget->max_cost == 0)
	{
		budget->bytes_remaining -= ticket->bytes;
		return;
	}
	if (budget->slot == NULL)
		budget->slot = store_create_slot(store_ensure_open(&budget->job_table, TABLE_JOB));
	if (!store_job_fetch(budget->job_table, snapshot, ticket->job_id, &ticket->job_tid,
						 budget->slot))
		return;
	if (budget->max_cost > 0 && !job_ttl_expired(budget->slot, &now))
		budget->total_cost += slot_job_cost(budget->slot, Anum_job_cost);
	if (budget->bytes_remaining == CLAIM_NO_BYTE_LIMIT)
		return;
	datum = slot_datum(budget->slot, Anum_job_headers, &isnull);
	budget->bytes_remaining -= jsonb_datum_size(datum, isnull);
	datum = slot_datum(budget->slot, Anum_job_payload_bytes, &isnull);
	budget->bytes_remaining -=
		isnull ? json_datum_size(slot_value(budget->slot, Anum_job_payload)) : DatumGetInt32(datum);
	if (ticket->lane != LANE_FRESH)
	{
		datum = steps_read(queue, ticket->job_id, &isnull);
		budget->bytes_remaining -= jsonb_datum_size(datum, isnull);
	}
}

/* Release resources acquired by claim_budget_charge(), keeping the totals. budget may be NULL. */
void
claim_budget_end(ClaimBudget *budget)
{
	if (budget == NULL || budget->slot == NULL)
		return;
	ExecDropSingleTupleTableSlot(budget->slot);
	store_close(budget->job_table);
	budget->slot = NULL;
	budget->job_table = NULL;
}
