/* group_lease.h: leases a group's next jobs, and puts unfinished jobs back */
#ifndef JOBQ_GROUP_LEASE_H
#define JOBQ_GROUP_LEASE_H

#include "cache/queue_cache.h"
#include "jobs/claims/claim_budget.h"
#include "jobs/claims/suspect.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_settings.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "store/store.h"

/* Tables that claims of groups open when needed. Start with zeros, end with group_lease_close(). */
typedef struct GroupLeaseTables
{
	GroupTables group;
	StoreTable *backlog;
	StoreTable *job;
	StoreTable *use;
} GroupLeaseTables;

/* What a claim takes the jobs of groups with. */
typedef struct GroupClaim
{
	GroupLeaseTables tables;
	QueueInfo *queue;
	int group_batch;     /* most jobs for each turn of a group */
	SuspectRoom *room;   /* NULL for an executor: suspects and timeouts do not end a lease */
	ClaimBudget *budget; /* NULL: no limit */
} GroupClaim;

/* A group whose ticket a claim has deleted. The caller sets the first three fields. */
typedef struct GroupTurn
{
	Ticket ticket;
	int turns;   /* how many it gets now; 0: those that are left of its round, and is set to them */
	int64 ended; /* leases of a parallel group that are known to have ended */

	text *key; /* NULL: not read */
	GroupSettings settings;
	TimestampTz
		not_before; /* if it got no job: when to try again; DT_NOBEGIN: no job, or no room */
	bool has_next;  /* a parallel group has another job that a claim could take at once */
} GroupTurn;

extern bool group_lease_rolled_back_too_often(GroupLeaseTables *t, const Ticket *ticket);
extern int group_lease_next_crashes(GroupLeaseTables *t, Snapshot snapshot, const Ticket *ticket);
extern int group_lease_take_turn(GroupClaim *claim, GroupTurn *turn, int capacity, Ticket *jobs);
extern int group_lease_take(GroupClaim *claim, const Ticket *ticket, int capacity, Ticket *jobs);
extern text *group_lease_key(int64 group_id);
extern void group_lease_close(GroupLeaseTables *t);
extern void group_lease_return_unused(QueueInfo *queue, const Ticket *last);

/*
 * The end of a group lease. The caller has locked the lease exclusively or deleted it, and reads
 * its jobs with a snapshot that it took after that.
 *
 * The caller begins with group_lease_end_begin(). Then it goes through the jobs in the order of the
 * lease, and ends each one with a function of transition.c, or calls group_lease_fail(),
 * group_lease_put_back() or group_lease_return(). position is the position of the job in the lease.
 * At the end it calls group_lease_end(), and deletes the lease if it has not done so before.
 */
typedef struct GroupLeaseEnd
{
	JobTables *tables;
	QueueInfo *queue;
	const Lease *lease;
	text *key;
	TicketReturn how;
} GroupLeaseEnd;

extern bool group_lease_unblock(QueueInfo *queue, const text *key, int64 dead_job,
								BlockedGroup *row);
extern bool group_lease_is_blocked_by(QueueInfo *queue, const text *key, int64 dead_job);
extern bool group_lease_unpause(QueueInfo *queue, const text *key);
extern void group_lease_end_begin(GroupLeaseEnd *e, JobTables *tables, QueueInfo *queue,
								  const Lease *lease);
extern WaitingResult group_lease_take_head(GroupLeaseEnd *e, JobTables *tables, QueueInfo *queue,
										   Snapshot snapshot, TupleTableSlot *job);
extern void group_lease_read_key(GroupLeaseEnd *e, TupleTableSlot *job);
extern FailResult group_lease_fail(GroupLeaseEnd *e, int position, TupleTableSlot *job,
								   const Attempt *attempt, const Failure *failure);
extern bool group_lease_return(GroupLeaseEnd *e, int position, TupleTableSlot *job,
							   const Attempt *attempt);
extern void group_lease_put_back(GroupLeaseEnd *e, int position, TupleTableSlot *job, int32 attempt,
								 TimestampTz not_before, bool suspended);
extern void group_lease_end(GroupLeaseEnd *e);

#endif
