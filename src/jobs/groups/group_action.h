/* group_action.h: what a transaction has noted about groups */
#ifndef JOBQ_GROUP_ACTION_H
#define JOBQ_GROUP_ACTION_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_ticket.h"
#include "store/store.h"
#include "transaction/deferred_list.h"

typedef enum GroupActionKind
{
	GROUP_ACTION_JOIN, /* the job of row joins the backlog at the end */
	GROUP_ACTION_CANCEL_JOIN, /* the last GROUP_ACTION_JOIN of a job does not hold; only row.job_id is set */
	GROUP_ACTION_RETURN_TICKET, /* the ticket of the group returns; how says where to */
	GROUP_ACTION_VOIDED, /* was a GROUP_ACTION_RETURN_TICKET, but the transaction has taken the ticket again */
	GROUP_ACTION_REACQUIRE_TICKET, /* a subtransaction has made an older note void */
	GROUP_ACTION_RELEASE_LEASES, /* leases of a parallel group have ended; 0: check its ticket again */
	GROUP_ACTION_BACKLOG_CHANGED, /* a job of the backlog has left it, or has changed */
	GROUP_ACTION_RECHECK          /* the settings of the group have changed */
} GroupActionKind;

/* A note about a group. */
typedef struct GroupAction
{
	SubTransactionId subid;
	int8 kind;
	bool may_defer; /* the commit leaves this to the scheduler rather than wait for the group */
	int32 queue_id;
	int32 prev_in_chain; /* the note before it in its chain, or -1; set when notes are searched */
	text *key;           /* in group_action_context */
	int64 group_id;      /* GROUP_ACTION_RETURN_TICKET, GROUP_ACTION_RELEASE_LEASES */
	union
	{
		BacklogRow row; /* GROUP_ACTION_JOIN; the jobs join in the order of row.group_seq */
		GroupTicketReturn ticket_return; /* GROUP_ACTION_RETURN_TICKET */
		int64 nleases;                   /* GROUP_ACTION_RELEASE_LEASES */
		bool
			check_empty_only; /* GROUP_ACTION_BACKLOG_CHANGED: the ticket is right unless the group has no job */
		int voided_index; /* GROUP_ACTION_REACQUIRE_TICKET: the index of that note */
	} u;
} GroupAction;

#define GROUP_ACTION(i) (&((GroupAction *) group_actions.items)[i])

extern DeferredList group_actions; /* of Note */

/* forgotten is a result of group_action_cancelled_flags(). */
static inline bool
group_action_is_cancelled(const GroupAction *action, const bool *cancelled)
{
	return cancelled && cancelled[action - GROUP_ACTION(0)];
}

extern GroupAction *group_action_add(GroupActionKind kind, QueueInfo *queue, const text *key);
extern int group_action_find_join(int64 job_id);
extern int group_action_find_ticket_return(int32 queue_id, const text *key);
extern void group_action_reacquire_ticket(int index);
extern bool *group_action_cancelled_flags(void);
extern void group_action_reset_chains(void);
extern void group_action_at_subxact_end(SubTransactionId subid, SubTransactionId parent,
										bool committed);
extern void group_action_reset(void);

#endif
