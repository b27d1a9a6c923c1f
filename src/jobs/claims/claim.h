/* claim.h: takes tickets for a dequeue */
#ifndef JOBQ_CLAIM_H
#define JOBQ_CLAIM_H

#include "base/lanes.h"
#include "cache/queue_cache.h"
#include "jobs/claims/claim_budget.h"
#include "store/store.h"

/* How long a claim waits for the scheduler to promote a due ticket before doing it itself. */
#define SCHEDULER_GRACE_USECS (100 * INT64CONST(1000))

/* What a dequeue asks for. */
typedef struct ClaimRequest
{
	DbSlot *db;
	QueueInfo *queue;
	int max_jobs;
	ClaimBudget *budget; /* NULL: no limit */
	int group_batch;     /* most jobs in a lease of a group of weight 1 */
	GroupFilter group_filter;
	const int16 *priority_bound; /* take only jobs with a smaller priority number; NULL: all jobs */
	/*
	 * Without a scheduler, a claim itself makes due tickets ready and ends expired leases. This
	 * says whether it does so for groups, too. Their tickets then stay locked until the transaction
	 * ends.
	 */
	bool maintain_groups;
	int64 lease_usecs; /* microseconds; 0: the usual length for the queue or group */
	text *worker;
	int *nexpired; /* counts jobs that had expired and were ended; or NULL */
	/*
	 * Unless NULL, this is set if the claim has taken the ticket of a group, but none of its jobs.
	 * The group cannot continue before the commit, so the session must not wait.
	 */
	bool *group_deferred;
	/*
	 * If an executor asks, the key that marks its leases, else 0. An executor gets the jobs of one
	 * lease, and runs them in their order.
	 */
	int64 executor_key;
} ClaimRequest;

extern int claim_tickets(const ClaimRequest *request, Ticket *tickets);
extern void claim_record_throttled(QueueInfo *queue);
extern bool claim_would_find_job(DbSlot *db, QueueInfo *queue, GroupFilter group_filter,
								 bool include_suspects);

#endif
