/*-------------------------------------------------------------------------
 *
 * claim_bytes.c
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
#include "jobs/claim_bytes.h"
#include "jobs/step.h"
#include "jobs/transition.h"

/* Returns the size of a jsonb value, as max_payload_bytes counts it. */
static int64
size_of(Datum datum, bool isnull)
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
claim_bytes_add(ClaimBytes *bytes, QueueInfo *queue, Snapshot snapshot, Ticket *ticket)
{
	TimestampTz now = 0;
	Datum datum;
	bool isnull;

	/* To read the row would make a claim of many small jobs a tenth slower. */
	if (ticket->bytes > 0 && ticket->bytes <= bytes->share && bytes->max_cost == 0)
	{
		bytes->left -= ticket->bytes;
		return;
	}
	if (bytes->slot == NULL)
		bytes->slot = store_read_slot(store_open_once(&bytes->job, TABLE_JOB));
	if (!store_job_fetch(bytes->job, snapshot, ticket->job_id, &ticket->job_tid, bytes->slot))
		return;
	if (bytes->max_cost > 0 && !transition_job_expired(bytes->slot, &now))
		bytes->cost += slot_cost(bytes->slot, Anum_job_cost);
	if (bytes->left == CLAIM_ANY_SIZE)
		return;
	datum = slot_datum(bytes->slot, Anum_job_headers, &isnull);
	bytes->left -= size_of(datum, isnull);
	datum = slot_datum(bytes->slot, Anum_job_payload, &isnull);
	bytes->left -= size_of(datum, isnull);
	if (ticket->lane != LANE_FRESH)
	{
		datum = steps_read(queue, ticket->job_id, &isnull);
		bytes->left -= size_of(datum, isnull);
	}
}

/* Closes what claim_bytes_add() has opened. The count stays. bytes can be NULL. */
void
claim_bytes_end(ClaimBytes *bytes)
{
	if (bytes == NULL || bytes->slot == NULL)
		return;
	ExecDropSingleTupleTableSlot(bytes->slot);
	store_close(bytes->job);
	bytes->slot = NULL;
	bytes->job = NULL;
}
