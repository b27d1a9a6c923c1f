/* group_lease.h: leases a group's next jobs, and puts unfinished jobs back */
#ifndef JOBQ_GROUP_LEASE_H
#define JOBQ_GROUP_LEASE_H

#include "cache/queue_cache.h"
#include "jobs/claims/claim_budget.h"
#include "jobs/claims/suspect.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_settings.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "store/store.h"

/* Tables that claims of groups open when needed. Start with zeros, end with group_lease_close_tables(). */
typedef struct GroupLeaseTables
{
	GroupSettingsTables settings;
	StoreTable *backlog;
	StoreTable *job;
	StoreTable *group_use;
} GroupLeaseTables;

/* What a claim takes the jobs of groups with. */
typedef struct GroupClaimState
{
	GroupLeaseTables tables;
	QueueInfo *queue;
	int group_batch; /* most jobs for each turn of a group */
	SuspectQuota
		*suspect_quota;  /* NULL for an executor: suspects and timeouts do not end a lease */
	ClaimBudget *budget; /* NULL: no limit */
} GroupClaimState;

/* A group whose ticket a claim has deleted. The caller sets the first three fields. */
typedef struct GroupTurn
{
	Ticket ticket;
	int nturns; /* how many it gets now; 0: those that are left of its round, and is set to them */
	int64 nreleased; /* leases of a parallel group that are known to have ended */

	text *key; /* NULL: not read */
	GroupSettings settings;
	TimestampTz
		not_before;    /* if it got no job: when to try again; DT_NOBEGIN: no job, or no room */
	bool has_next_job; /* a parallel group has another job that a claim could take at once */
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
 * The end of a group lease. The caller has locked the lease exclusively or deleted it, and reads
 * its jobs with a snapshot that it took after that.
 *
 * The caller begins with group_lease_begin_release(). Then it goes through the jobs in the order of the
 * lease, and ends each one with a function of transition.c, or calls group_lease_fail_job(),
 * group_lease_requeue_job() or group_lease_return_unstarted(). position is the position of the job in the lease.
 * At the end it calls group_lease_finish_release(), and deletes the lease if it has not done so before.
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
extern void group_lease_remember_key(GroupReleaseState *release, TupleTableSlot *job);
extern FailResult group_lease_fail_job(GroupReleaseState *release, int position,
									   TupleTableSlot *job, const JobAttempt *attempt,
									   const JobFailure *failure);
extern bool group_lease_return_unstarted(GroupReleaseState *release, int position,
										 TupleTableSlot *job, const JobAttempt *attempt);
extern void group_lease_requeue_job(GroupReleaseState *release, int position, TupleTableSlot *job,
									int32 attempt, TimestampTz not_before, bool suspended);
extern void group_lease_finish_release(GroupReleaseState *release);

#endif
