/*-------------------------------------------------------------------------
 *
 * claim_jobs.c
 *		Claims jobs from one queue for a worker or executor, subject to the queue's limits.
 *
 * jobs/claims/claim.c claims the tickets, and lease_tickets.c creates the leases. This file decides
 * how many jobs may be claimed, and when to retry.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"

#include "api/claim_jobs.h"
#include "api/lease_tickets.h"
#include "base/limits.h"
#include "jobs/claims/limit.h"
#include "jobs/claims/suspect.h"
#include "jobs/groups/group_lease.h"
#include "jobs/test_transaction.h"
#include "store/store_ticket.h"
#include "transaction/xact.h"

/*
 * Claim the next jobs from a group whose lease this transaction has released. For fairness to other
 * groups, this is normally tried only after a regular claim finds nothing.
 */
static int
claim_from_same_group(const ClaimRequest *request, DeliveryWriter *out)
{
	Ticket jobs[JOBQ_MAX_LEASE_JOBS];
	SuspectQuota quota = {.db = request->db, .worker = request->worker};
	GroupClaimState claim = {.queue = request->queue,
							 .group_batch = request->group_batch,
							 .suspect_quota = request->executor_key ? NULL : &quota,
							 .budget = request->budget,
							 .handlers = request->handlers};
	Ticket ticket;
	int nclaimed = 0;

	while (nclaimed == 0 && !claim_budget_exhausted(request->budget) &&
		   backlog_reacquire_ticket(request->queue, request->group_filter, &ticket))
	{
		int n = group_lease_claim_ordered(&claim, &ticket, Min(request->max_jobs, lengthof(jobs)),
										  jobs);

		claim_budget_end(request->budget);
		nclaimed = lease_tickets(request, jobs, n, out);
		CommandCounterIncrement();
	}
	suspect_quota_end(&quota);
	group_lease_close_tables(&claim.tables);
	return nclaimed;
}

/* Return true if the request has room for more jobs. An executor gets only one lease at a time. */
static bool
can_claim_more(const ClaimRequest *request, int nclaimed)
{
	return !claim_budget_exhausted(request->budget) &&
		   (nclaimed == 0 || (nclaimed < request->max_jobs && request->executor_key == 0));
}

/*
 * Claim and lease jobs without checking the queue's limits, and return the number claimed. If some
 * jobs turn out to have expired, try again to make up the shortfall.
 */
static int
claim_and_lease(const ClaimRequest *request, DeliveryWriter *out)
{
	Ticket local_tickets[8];
	Ticket *tickets = request->max_jobs <= lengthof(local_tickets)
						  ? local_tickets
						  : palloc(request->max_jobs * sizeof(Ticket));
	ClaimRequest remaining = *request;
	int nexpired = 0;
	int nexpired_at_start;
	int nclaimed = 0;

	remaining.nexpired = &nexpired;
	do
	{
		int prev_nexpired = nexpired_at_start = nexpired;

		nclaimed += lease_tickets(&remaining, tickets, claim_tickets(&remaining, tickets), out);
		/* If every job claimed from a group had expired, move straight on to its next jobs. */
		while (nexpired > prev_nexpired && can_claim_more(request, nclaimed))
		{
			prev_nexpired = nexpired;
			CommandCounterIncrement();
			remaining.max_jobs = request->max_jobs - nclaimed;
			nclaimed += claim_from_same_group(&remaining, out);
		}
		remaining.max_jobs = request->max_jobs - nclaimed;
	} while (nexpired > nexpired_at_start && can_claim_more(request, nclaimed));
	if (request->nexpired)
		*request->nexpired += nexpired;
	if (tickets != local_tickets)
		pfree(tickets);
	return nclaimed;
}

/*
 * Like claim_and_lease(), but also consider groups whose leases this transaction has released.
 * Their tickets aren't reinserted until commit, so a regular claim cannot see them.
 *
 * If such a group's weight entitles it to more turns, it goes ahead of other groups with the same
 * priority. Otherwise it goes last.
 */
static int
claim_with_group_weights(const ClaimRequest *request, DeliveryWriter *out)
{
	ClaimRequest subrequest = *request;
	int16 priority;
	int nclaimed;

	if (!backlog_has_turns_left(request->queue, request->group_filter, &priority))
	{
		nclaimed = claim_and_lease(request, out);
		return nclaimed > 0 ? nclaimed : claim_from_same_group(request, out);
	}
	subrequest.priority_bound = &priority;
	nclaimed = claim_and_lease(&subrequest, out);
	subrequest.priority_bound = NULL;
	if (can_claim_more(request, nclaimed))
	{
		subrequest.max_jobs = request->max_jobs - nclaimed;
		nclaimed += claim_from_same_group(&subrequest, out);
	}
	if (can_claim_more(request, nclaimed))
	{
		subrequest.max_jobs = request->max_jobs - nclaimed;
		nclaimed += claim_and_lease(&subrequest, out);
	}
	return nclaimed;
}

/*
 * Claim as many jobs as the queue's rate and concurrency limits allow, or none if it is paused or
 * in a cool-down. Returns the number claimed.
 */
static int
claim_within_limits(const ClaimRequest *request, DeliveryWriter *out)
{
	QueueInfo *queue = request->queue;
	ClaimRequest allowed = *request;
	ClaimBudget unlimited_budget = {.bytes_remaining = CLAIM_NO_BYTE_LIMIT};
	ClaimBudget *rate_budget = NULL; /* set only if the queue is rate limited */
	LimitReservation reservation;
	int nclaimed = 0;

	if (queue->paused || limit_in_cool_down(queue))
	{
		if (!queue->paused)
			queue->retry_at = limit_next_start_time(queue);
		claim_record_throttled(queue);
		return 0;
	}
	if (rate_limit_enabled(queue))
	{
		allowed.budget = rate_budget = request->budget ? request->budget : &unlimited_budget;
		rate_budget->total_cost = 0;
		rate_budget->max_cost = rate_begin_claim(queue);
		if (rate_budget->max_cost == 0)
		{
			queue->retry_at = limit_next_start_time(queue);
			claim_record_throttled(queue);
			return 0;
		}
	}

	reservation = limit_reserve(queue, request->max_jobs);
	allowed.max_jobs = reservation.njobs;
	if (allowed.max_jobs == 0)
		claim_record_throttled(queue);
	else
	{
		nclaimed = claim_with_group_weights(&allowed, out);
		limit_shrink_reservation(queue, &reservation, nclaimed);
	}

	if (rate_budget)
	{
		rate_budget->max_cost = 0; /* the budget may be reused for other queues */
		if (rate_end_claim(queue, rate_budget->total_cost))
			out->needs_sync_commit = true;
	}
	return nclaimed;
}

/*
 * Claim available jobs without waiting, add them to "out", and return the number claimed. An
 * executor gets the jobs of a single lease, in execution order. Must be called between
 * xact_call_begin() and xact_call_end().
 */
int
claim_jobs(const ClaimRequest *request, DeliveryWriter *out)
{
	if (unlikely(xact_is_test))
		test_transaction_catch_up(request->db, request->queue);
	request->queue->retry_at = DT_NOEND;
	while (queue_begin_claim(request->queue))
	{
		int nclaimed = claim_within_limits(request, out);

		if (nclaimed > 0 || !request->queue->stale)
			return nclaimed;
		CHECK_FOR_INTERRUPTS();
	}
	return 0;
}
