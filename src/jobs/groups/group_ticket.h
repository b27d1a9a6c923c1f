/* group_ticket.h: writes a group's jobs and ticket to the appropriate tables */
#ifndef JOBQ_GROUP_TICKET_H
#define JOBQ_GROUP_TICKET_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_settings.h"
#include "store/store.h"
#include "store/store_group.h"
#include "store/store_group_use.h"
#include "store/store_ticket.h"

/* Information needed to put back a group ticket that this transaction owns */
typedef struct GroupTicketReturn
{
	/* Backlog position at which to start searching for the group's first job */
	int64 from_group_seq;
	int16 lane;         /* lane that the ticket was claimed from */
	bool can_reacquire; /* may this transaction claim from the group again? */
	/*
	 * A paused group may have a request in jobq_internal.delayed that wakes the scheduler when the
	 * job at from_group_seq is due. If this flag is set, delete that request.
	 */
	bool clears_alarm;
	int64 dead_job_id;    /* dead job that blocks the group, or 0 */
	int64 dead_group_seq; /* the dead job's position in the backlog */
	/*
	 * Determines the ticket's position in its lane (see group_turn_requeue_seq()). If 0, the ticket
	 * goes to the back.
	 */
	int64 return_seq;
	/*
	 * For a parallel group, the number of leases ever started. If 0, the count in
	 * jobq_internal.group_use is left unchanged.
	 */
	int64 leases_started;
} GroupTicketReturn;

/* Working state for group_precommit() */
typedef struct GroupCommitState
{
	bool is_test; /* the transaction will not commit: see test_transaction.c */
	bool is_scheduler;
	bool is_sync_commit;  /* will our commit wait for a WAL flush? */
	int64 next_group_seq; /* sequence number for the next joining job */
	/*
	 * Snapshot used to read all the tables below. We take a new one after locking the groups, and
	 * again whenever we compute a group's seq_bound.
	 */
	Snapshot snapshot;
	GroupSettingsTables settings_tables;
	StoreTable *job_group;
	StoreTable *backlog;
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *blocked_group;
	StoreTable *group_use;
	int nrows; /* number of buffered backlog rows */
	BacklogRow rows[STORE_BATCH_SIZE];
	int ntickets; /* number of buffered ready tickets */
	Ticket tickets[STORE_BATCH_SIZE];
} GroupCommitState;

/* Whether a commit needs to lock and reconcile a group */
typedef enum GroupLockLevel
{
	GROUP_LOCK_NONE,        /* no lock is needed, as when only adding jobs */
	GROUP_LOCK_CONDITIONAL, /* try to lock; on failure, leave the work to the scheduler */
	GROUP_LOCK_REQUIRED
} GroupLockLevel;

/* Pre-commit state for one group */
typedef struct GroupCommitEntry
{
	QueueInfo *queue;
	int32 queue_id;
	const text *key;
	const int *action_indexes; /* this group's indexes into group_actions, in order */
	int nactions;
	GroupLockLevel lock_level;

	/* Set by group_lock.c: */
	int64 id;
	bool existed;        /* the group already had a job_group row, and hence a ticket */
	bool created;        /* we inserted the job_group row */
	ItemPointerData tid; /* TID of the job_group row */
	bool locked;         /* we have locked or inserted the row */
	/* True if no concurrent commit can add jobs, so an empty group can safely be deleted */
	bool may_close_group;
	/* Ignore jobs at or beyond this backlog position; see group_get_seq_bound(). */
	int64 seq_bound;
	/*
	 * If another commit is blocking us, this is the time at which the blocking began, according to
	 * GetCurrentTimestamp(). Zero is treated as the current time.
	 */
	TimestampTz blocked_since;

	/* How to put the ticket back, or NULL if we don't own it */
	const GroupTicketReturn *ticket_return;
	int njoins;           /* number of jobs to add; 0 if the scheduler has postponed them */
	bool backlog_changed; /* a job was removed or modified, or a ticket recheck is due */
	bool settings_changed;
	bool have_head; /* does "head" hold the backlog's first job? */
	BacklogRow head;

	/* Used only for parallel groups: */
	GroupHeads *added_heads; /* backlog position of our first new job at each priority */
	int64 leases_started;    /* total leases ever started, to store in the ticket */
	int64 leases_released;   /* number of leases that this commit counts as released */
} GroupCommitEntry;

/* Do we need to create the group's row if the group is currently idle? */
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
