/* group_ticket.h: writes a group's jobs and ticket to the appropriate tables */
#ifndef JOBQ_GROUP_TICKET_H
#define JOBQ_GROUP_TICKET_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_settings.h"
#include "store/store.h"
#include "store/store_group_use.h"

/* How a transaction returns the ticket of a group that it owns. */
typedef struct TicketReturn
{
	int64 from_group_seq; /* the search for the first job starts here */
	int16 lane;           /* the lane from which the ticket was taken */
	bool may_continue;    /* the transaction itself may take the next jobs of the group */
	bool clears_alarm;    /* the job at from_group_seq may have one: see group_ticket_set_alarm() */
	int64 dead_job;       /* this dead job blocks the group; 0: none */
	int64 dead_group_seq; /* the group_seq of dead_job */
	int64 return_seq;     /* see group_turn_next(); 0: a new seq */
	int64 leases;         /* that a parallel group has had; 0: as its row of group_use says */
} TicketReturn;

/* What group_commit() works with. */
typedef struct BacklogCommit
{
	bool is_test; /* the transaction will not commit: see test_transaction.c */
	bool is_scheduler;
	bool is_slow;      /* its commit will wait for the disk */
	int64 next_place;  /* for the next job that joins a group */
	Snapshot snapshot; /* taken after the locks, and after each bound; decides for all tables */
	GroupTables tables;
	StoreTable *job_group;
	StoreTable *backlog;
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *blocked_group;
	StoreTable *use;
	int nrows; /* of the backlog, not inserted yet */
	BacklogRow rows[STORE_BATCH];
	int ntickets; /* of ready, not inserted yet */
	Ticket tickets[STORE_BATCH];
} BacklogCommit;

/* Whether a commit must lock a group and settle it. */
typedef enum GroupNeed
{
	GROUP_NEEDS_NOTHING, /* it only adds jobs */
	GROUP_TRIES_LOCK,    /* it can leave this to the scheduler */
	GROUP_NEEDS_LOCK
} GroupNeed;

/* The work of one commit for one group. */
typedef struct GroupWork
{
	QueueInfo *queue;
	int32 queue_id;
	const text *key;
	const int *notes; /* the indexes of the notes about the group, in their order */
	int nnotes;
	GroupNeed need;

	/* What group_lock.c has found: */
	int64 id;
	bool known;   /* the group has a row in jobq_internal.job_group, and so it has a ticket */
	bool created; /* this commit inserts that row */
	ItemPointerData tid;       /* of the row */
	bool locked;               /* this transaction has locked or inserted the row */
	bool may_close;            /* no other commit adds jobs to the group, and none can begin to */
	int64 bound;               /* only jobs before it count: see group_lock_bound() */
	TimestampTz held_up_since; /* by another commit, and by the server's clock; 0: only now */

	/* How this transaction returns the ticket of the group. NULL: it does not own the ticket. */
	const TicketReturn *returned;
	int njoins;   /* number of jobs that join the backlog; 0 if the group has a hold */
	bool changed; /* a job has left the backlog or has changed, or a receipt for no lease was due */
	bool recheck; /* the settings have changed */
	bool have_head; /* the backlog has a job; head is the first one */
	BacklogRow head;

	/* Only for a parallel group: */
	GroupHeads *added; /* the first jobs that this commit adds to the backlog */
	int64 leases;      /* for its ticket: how many leases it has had */
	int64 ended;       /* leases whose end this commit counts */
} GroupWork;

/* Returns true if the commit has work for a group even if that is idle. */
static inline bool
group_may_be_new(const GroupWork *g)
{
	return g->njoins > 0 || g->recheck;
}

extern TimestampTz group_ticket_retry_at(TimestampTz since);
extern void group_ticket_retry(BacklogCommit *c, GroupWork *g, int64 from_group_seq);
extern void group_ticket_offer_head(GroupWork *g, const BacklogRow *row);
extern void group_ticket_add_job(BacklogCommit *c, GroupWork *g, const BacklogRow *row);
extern void group_ticket_find_head(BacklogCommit *c, GroupWork *g, int64 from_group_seq);
extern void group_ticket_set_alarm(BacklogCommit *c, GroupWork *g);
extern void group_ticket_clear_alarm(BacklogCommit *c, int64 group_seq);
extern void group_ticket_block(BacklogCommit *c, GroupWork *g, const TicketReturn *blocked);
extern void group_ticket_put(BacklogCommit *c, GroupWork *g, const TicketReturn *how);
extern bool group_ticket_idle(BacklogCommit *c, GroupWork *g, int64 from_group_seq);
extern bool group_ticket_find(BacklogCommit *c, GroupWork *g, JobqTable *which, Ticket *ticket);
extern bool group_ticket_take(BacklogCommit *c, GroupWork *g, JobqTable which, Ticket *ticket);
extern bool group_ticket_take_paused(BacklogCommit *c, GroupWork *g, BlockedGroup *row,
									 bool paused);
extern void group_ticket_receipt(QueueInfo *queue, int64 group_id, int64 leases, TimestampTz due);
extern void group_ticket_delay(QueueInfo *queue, const Ticket *ticket, TimestampTz until);
extern void group_ticket_end(BacklogCommit *c);

#endif
