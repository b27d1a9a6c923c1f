/*-------------------------------------------------------------------------
 *
 * claim_budget.c
 *		Limits the size and the cost of what one call delivers.
 *
 * A worker that asks for a thousand jobs cannot know that the next ones are large or expensive.
 * The claim measures each job when it takes its ticket, because a ticket cannot be put back in its
 * place.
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

/* Returns the size of a jsonb value, as max_payload_bytes counts it. */
static int64
jsonb_datum_size(Datum datum, bool isnull)
{
	Jsonb *json;
	int64 size;

	if (isnull)
		return 0;
	json = DatumGetJsonbP(datum);
	size = json_size(json);
	if ((Pointer) json != DatumGetPointer(datum))
		pfree(json);
	return size;
}

/*
 * Counts the cost, the payload, the headers and the steps of a job whose ticket the claim has
 * taken. A job that has expired will not start, so it costs nothing.
 */
void
claim_budget_charge(ClaimBudget *budget, QueueInfo *queue, Snapshot snapshot, Ticket *ticket)
{
	TimestampTz now = 0;
	Datum datum;
	bool isnull;

	/* To read the row would make a claim of many small jobs a tenth slower. */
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
	datum = slot_datum(budget->slot, Anum_job_payload, &isnull);
	budget->bytes_remaining -= jsonb_datum_size(datum, isnull);
	if (ticket->lane != LANE_FRESH)
	{
		datum = steps_read(queue, ticket->job_id, &isnull);
		budget->bytes_remaining -= jsonb_datum_size(datum, isnull);
	}
}

/* Closes what claim_budget_charge() has opened. The count stays. budget can be NULL. */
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
