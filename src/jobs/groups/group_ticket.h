/* group_ticket.h: writes a group's jobs and ticket to the appropriate tables */
#ifndef JOBQ_GROUP_TICKET_H
#define JOBQ_GROUP_TICKET_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_settings.h"
#include "store/store.h"
#include "store/store_group_use.h"

/* How a transaction returns the ticket of a group that it owns. */
typedef struct GroupTicketReturn
{
	int64 from_group_seq; /* the search for the first job starts here */
	int16 lane;           /* the lane from which the ticket was taken */
	bool can_reacquire;   /* the transaction itself may take the next jobs of the group */
	bool clears_alarm;    /* the job at from_group_seq may have one: see group_ticket_set_alarm() */
	int64 dead_job_id;    /* this dead job blocks the group; 0: none */
	int64 dead_group_seq; /* the group_seq of dead_job */
	int64 return_seq;     /* see group_turn_return_seq(); 0: a new seq */
	int64 leases_started; /* that a parallel group has had; 0: as its row of group_use says */
} GroupTicketReturn;

/* What group_precommit() works with. */
typedef struct GroupCommitState
{
	bool is_test; /* the transaction will not commit: see test_transaction.c */
	bool is_scheduler;
	bool is_sync_commit;  /* its commit will wait for the disk */
	int64 next_group_seq; /* for the next job that joins a group */
	Snapshot snapshot;    /* taken after the locks, and after each bound; decides for all tables */
	GroupSettingsTables settings_tables;
	StoreTable *job_group;
	StoreTable *backlog;
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *blocked_group;
	StoreTable *group_use;
	int nrows; /* of the backlog, not inserted yet */
	BacklogRow rows[STORE_BATCH_SIZE];
	int ntickets; /* of ready, not inserted yet */
	Ticket tickets[STORE_BATCH_SIZE];
} GroupCommitState;

/* Whether a commit must lock a group and settle it. */
typedef enum GroupLockLevel
{
	GROUP_LOCK_NONE,        /* it only adds jobs */
	GROUP_LOCK_CONDITIONAL, /* it can leave this to the scheduler */
	GROUP_LOCK_REQUIRED
} GroupLockLevel;

/* The work of one commit for one group. */
typedef struct GroupCommitEntry
{
	QueueInfo *queue;
	int32 queue_id;
	const text *key;
	const int *action_indexes; /* the indexes of the notes about the group, in their order */
	int nactions;
	GroupLockLevel lock_level;

	/* What group_lock.c has found: */
	int64 id;
	bool existed; /* the group has a row in jobq_internal.job_group, and so it has a ticket */
	bool created; /* this commit inserts that row */
	ItemPointerData tid;       /* of the row */
	bool locked;               /* this transaction has locked or inserted the row */
	bool may_close;            /* no other commit adds jobs to the group, and none can begin to */
	int64 seq_bound;           /* only jobs before it count: see group_get_seq_bound() */
	TimestampTz blocked_since; /* by another commit, and by the server's clock; 0: only now */

	/* How this transaction returns the ticket of the group. NULL: it does not own the ticket. */
	const GroupTicketReturn *ticket_return;
	int njoins; /* number of jobs that join the backlog; 0 if the group has a hold */
	bool
		backlog_changed; /* a job has left the backlog or has changed, or a receipt for no lease was due */
	bool settings_changed; /* the settings have changed */
	bool have_head;        /* the backlog has a job; head is the first one */
	BacklogRow head;

	/* Only for a parallel group: */
	GroupHeads *added_heads; /* the first jobs that this commit adds to the backlog */
	int64 leases_started;    /* for its ticket: how many leases it has had */
	int64 leases_released;   /* leases whose end this commit counts */
} GroupCommitEntry;

/* Returns true if the commit has work for a group even if that is idle. */
static inline bool
group_needs_row(const GroupCommitEntry *group)
{
	return group->njoins > 0 || group->settings_changed;
}

extern TimestampTz group_ticket_retry_time(TimestampTz since);
extern void group_ticket_retry_later(GroupCommitState *state, GroupCommitEntry *group,
									 int64 from_group_seq);
extern void group_ticket_update_head(GroupCommitEntry *group, const BacklogRow *row);
extern void group_ticket_add_job(GroupCommitState *state, GroupCommitEntry *group,
								 const BacklogRow *row);
extern void group_ticket_find_head(GroupCommitState *state, GroupCommitEntry *group,
								   int64 from_group_seq);
extern void group_ticket_set_alarm(GroupCommitState *state, GroupCommitEntry *group);
extern void group_ticket_clear_alarm(GroupCommitState *state, int64 group_seq);
extern void group_ticket_block(GroupCommitState *state, GroupCommitEntry *group,
							   const GroupTicketReturn *blocked);
extern void group_ticket_insert(GroupCommitState *state, GroupCommitEntry *group,
								const GroupTicketReturn *ticket_return);
extern bool group_ticket_close_group(GroupCommitState *state, GroupCommitEntry *group,
									 int64 from_group_seq);
extern bool group_ticket_find(GroupCommitState *state, GroupCommitEntry *group, JobqTable *table_id,
							  Ticket *ticket);
extern bool group_ticket_remove(GroupCommitState *state, GroupCommitEntry *group,
								JobqTable table_id, Ticket *ticket);
extern bool group_ticket_remove_paused(GroupCommitState *state, GroupCommitEntry *group,
									   BlockedGroup *row, bool paused);
extern void group_ticket_schedule_recheck(QueueInfo *queue, int64 group_id, int64 nreleased,
										  TimestampTz due);
extern void group_ticket_delay(QueueInfo *queue, const Ticket *ticket, TimestampTz until);
extern void group_ticket_finish_writes(GroupCommitState *state);

#endif
