/*-------------------------------------------------------------------------
 *
 * take.c
 *		Takes jobs of one queue within its limits, for a worker or an executor.
 *
 * jobs/claims/claim.c takes the tickets, and lease_tickets.c leases their jobs. This file decides
 * how many jobs a claim may take, and when it has to be repeated.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"

#include "api/lease_tickets.h"
#include "api/take.h"
#include "base/limits.h"
#include "jobs/claims/limit.h"
#include "jobs/claims/suspect.h"
#include "jobs/groups/group_lease.h"
#include "jobs/test_transaction.h"
#include "transaction/xact.h"

/*
 * Takes the next jobs of a group whose lease this transaction has ended. Called when a claim
 * has found no other job, so that no other group has to wait.
 */
static int
take_same_group(const ClaimRequest *request, Deliveries *out)
{
	Ticket jobs[JOBQ_MAX_LEASE_JOBS];
	SuspectRoom room = {.db = request->db, .worker = request->worker};
	GroupClaim claim = {.queue = request->queue,
						.group_batch = request->group_batch,
						.room = request->executor ? NULL : &room,
						.budget = request->budget};
	Ticket ticket;
	int given = 0;

	while (given == 0 && !claim_budget_spent(request->budget) &&
		   backlog_reclaim_ticket(request->queue, request->groups, &ticket))
	{
		int n = group_lease_take(&claim, &ticket, Min(request->max_jobs, lengthof(jobs)), jobs);

		claim_budget_end(request->budget);
		given = lease_tickets(request, jobs, n, out);
		CommandCounterIncrement();
	}
	suspect_room_end(&room);
	group_lease_close(&claim.tables);
	return given;
}

/* Returns true if the call can take more jobs. An executor takes one lease at a time. */
static bool
wants_more(const ClaimRequest *request, int given)
{
	return !claim_budget_spent(request->budget) &&
		   (given == 0 || (given < request->max_jobs && request->executor == 0));
}

/*
 * Takes jobs without regard to limits, and returns their number. If some of them had expired, tries
 * again to get as many as the caller wants.
 */
static int
claim_and_lease(const ClaimRequest *request, Deliveries *out)
{
	Ticket few[8];
	Ticket *tickets =
		request->max_jobs <= lengthof(few) ? few : palloc(request->max_jobs * sizeof(Ticket));
	ClaimRequest rest = *request;
	int expired = 0;
	int before;
	int given = 0;

	rest.expired = &expired;
	do
	{
		int last = before = expired;

		given += lease_tickets(&rest, tickets, claim_tickets(&rest, tickets), out);
		/* If all jobs that were taken from a group had expired, take its next ones at once. */
		while (expired > last && wants_more(request, given))
		{
			last = expired;
			CommandCounterIncrement();
			rest.max_jobs = request->max_jobs - given;
			given += take_same_group(&rest, out);
		}
		rest.max_jobs = request->max_jobs - given;
	} while (expired > before && wants_more(request, given));
	if (request->expired)
		*request->expired += expired;
	if (tickets != few)
		pfree(tickets);
	return given;
}

/*
 * Takes jobs like claim_and_lease(). But if this transaction has just ended the lease of a group
 * that has turns left because of its weight, this group comes before the others of its priority.
 * Its ticket returns only at the commit, so a claim does not see it. Other groups whose leases it
 * has ended come last.
 */
static int
claim_by_turns(const ClaimRequest *request, Deliveries *out)
{
	ClaimRequest part = *request;
	int16 priority;
	int given;

	if (!backlog_has_turn(request->queue, request->groups, &priority))
	{
		given = claim_and_lease(request, out);
		return given > 0 ? given : take_same_group(request, out);
	}
	part.below = &priority;
	given = claim_and_lease(&part, out);
	part.below = NULL;
	if (wants_more(request, given))
	{
		part.max_jobs = request->max_jobs - given;
		given += take_same_group(&part, out);
	}
	if (wants_more(request, given))
	{
		part.max_jobs = request->max_jobs - given;
		given += claim_and_lease(&part, out);
	}
	return given;
}

/*
 * Takes as many jobs as the pause, the rates and the concurrency of the queue allow. Returns their
 * number.
 */
static int
take_within_limits(const ClaimRequest *request, Deliveries *out)
{
	QueueInfo *queue = request->queue;
	ClaimRequest allowed = *request;
	ClaimBudget any_size = {.bytes = CLAIM_ANY_SIZE};
	ClaimBudget *rate_budget = NULL; /* set if the queue has a rate */
	Reservation reservation;
	int given = 0;

	if (queue->paused || limit_cools_down(queue))
	{
		if (!queue->paused)
			queue->retry_at = limit_free_at(queue);
		claim_refused(queue);
		return 0;
	}
	if (rate_applies(queue))
	{
		allowed.budget = rate_budget = request->budget ? request->budget : &any_size;
		rate_budget->cost = 0;
		rate_budget->max_cost = rate_begin_claim(queue);
		if (rate_budget->max_cost == 0)
		{
			queue->retry_at = limit_free_at(queue);
			claim_refused(queue);
			return 0;
		}
	}

	reservation = limit_reserve(queue, request->max_jobs);
	allowed.max_jobs = reservation.jobs;
	if (allowed.max_jobs == 0)
		claim_refused(queue);
	else
	{
		given = claim_by_turns(&allowed, out);
		limit_keep(queue, &reservation, given);
	}

	if (rate_budget)
	{
		rate_budget->max_cost = 0; /* the call may continue with other queues */
		if (rate_end_claim(queue, rate_budget->cost))
			out->durable = true;
	}
	return given;
}

/*
 * Tries once to take jobs, without waiting for one. Adds them to out, and returns their number. An
 * executor gets the jobs of one lease, in the order in which they must run. Call this between
 * xact_call_begin() and xact_call_end().
 */
int
take_jobs(const ClaimRequest *request, Deliveries *out)
{
	if (unlikely(xact_is_test))
		test_transaction_catch_up(request->db, request->queue);
	request->queue->retry_at = DT_NOEND;
	while (queue_begin_claim(request->queue))
	{
		int given = take_within_limits(request, out);

		if (given > 0 || !request->queue->stale)
			return given;
		CHECK_FOR_INTERRUPTS();
	}
	return 0;
}
