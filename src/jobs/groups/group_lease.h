/* group_lease.h: leases a group's next jobs, and puts unfinished jobs back */
#ifndef JOBQ_GROUP_LEASE_H
#define JOBQ_GROUP_LEASE_H

#include "cache/queue_cache.h"
#include "jobs/claims/claim_budget.h"
#include "jobs/claims/handler_limits.h"
#include "jobs/claims/suspect.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_settings.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "store/store.h"
#include "store/store_group.h"
#include "store/store_lease.h"
#include "store/store_ticket.h"

/* Tables opened on demand. Zero-initialize, and call group_lease_close_tables() when done. */
typedef struct GroupLeaseTables
{
	GroupSettingsTables settings;
	StoreTable *backlog;
	StoreTable *job;
	StoreTable *group_use;
} GroupLeaseTables;

/* Working state for claiming jobs from groups */
typedef struct GroupClaimState
{
	GroupLeaseTables tables;
	QueueInfo *queue;
	int group_batch; /* maximum number of jobs to claim from a group per turn */
	/*
	 * Limits the suspect jobs that the worker may claim. This is NULL for an executor, which may
	 * put suspects and other jobs, or jobs with different limits, in the same lease.
	 */
	SuspectQuota *suspect_quota;
	ClaimBudget *budget;   /* NULL if unlimited */
	HandlerList *handlers; /* as in ClaimRequest */
} GroupClaimState;

/*
 * State for claiming jobs from one group, once we own its ticket. The caller fills in the first
 * three fields.
 */
typedef struct GroupTurn
{
	Ticket ticket;
	/* Number of round-robin turns to give the group now, or 0 to use all its remaining turns */
	int nturns;
	int64 nreleased; /* parallel groups: number of leases known to be released */

	text *key; /* group key, or NULL if not fetched */
	GroupSettings settings;
	/*
	 * If no job was claimed, this is the time at which to try again. It is DT_NOBEGIN if the group
	 * is empty or has reached its concurrency limit.
	 */
	TimestampTz not_before;
	bool has_next_job; /* parallel groups: is another job claimable right away? */
} GroupTurn;

extern bool group_rollback_limit_reached(GroupLeaseTables *tables, const Ticket *ticket);
extern int group_head_crash_count(GroupLeaseTables *tables, Snapshot snapshot,
								  const Ticket *ticket);
extern int group_lease_claim_turn(GroupClaimState *claim, GroupTurn *turn, int capacity,
								  Ticket *jobs);
extern int group_lease_claim_ordered(GroupClaimState *claim, const Ticket *ticket, int capacity,
									 Ticket *jobs);
extern text *group_lookup_key(int64 group_id);
extern void group_lease_close_tables(GroupLeaseTables *tables);
extern void group_lease_release_unused(QueueInfo *queue, const Ticket *last);

/*
 * Working state for releasing a group lease. The caller must have deleted or exclusively locked the
 * lease, and must read its jobs with a snapshot taken afterward.
 *
 * Call group_lease_begin_release() first. Then, in lease order, either finish each job through
 * transition.c or pass it to group_lease_fail_job(), group_lease_requeue_job() or
 * group_lease_return_unstarted(), where "position" is the job's index in the lease. Finally, call
 * group_lease_finish_release() and delete the lease if it still exists.
 */
typedef struct GroupReleaseState
{
	JobTables *tables;
	QueueInfo *queue;
	const Lease *lease;
	text *key;
	GroupTicketReturn ticket_return;
} GroupReleaseState;

extern bool group_lease_unblock(QueueInfo *queue, const text *key, int64 dead_job,
								BlockedGroup *row);
extern bool group_lease_is_blocked_by(QueueInfo *queue, const text *key, int64 dead_job);
extern bool group_lease_unpause(QueueInfo *queue, const text *key);
extern void group_lease_begin_release(GroupReleaseState *release, JobTables *tables,
									  QueueInfo *queue, const Lease *lease);
extern JobRemoveResult group_lease_claim_head(GroupReleaseState *release, JobTables *tables,
											  QueueInfo *queue, Snapshot snapshot,
											  TupleTableSlot *job);
extern void group_lease_save_group_key(GroupReleaseState *release, TupleTableSlot *job);
extern JobFailResult group_lease_fail_job(GroupReleaseState *release, int position,
										  TupleTableSlot *job, const JobAttempt *attempt,
										  const JobFailure *failure);
extern bool group_lease_return_unstarted(GroupReleaseState *release, int position,
										 TupleTableSlot *job, const JobAttempt *attempt);
extern void group_lease_requeue_job(GroupReleaseState *release, int position, TupleTableSlot *job,
									int32 attempt, TimestampTz not_before, bool suspended);
extern void group_lease_finish_release(GroupReleaseState *release);

#endif
