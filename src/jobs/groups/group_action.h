/* group_action.h: group changes that a transaction defers until commit */
#ifndef JOBQ_GROUP_ACTION_H
#define JOBQ_GROUP_ACTION_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_ticket.h"
#include "store/store_group.h"
#include "transaction/deferred_list.h"

typedef enum GroupActionKind
{
	/* Append a job to the backlog. */
	GROUP_ACTION_JOIN,
	/* Undo the most recent GROUP_ACTION_JOIN for a job. Only row.job_id is set. */
	GROUP_ACTION_CANCEL_JOIN,
	/* Put the group's ticket back. */
	GROUP_ACTION_RETURN_TICKET,
	/* Do nothing. This was a RETURN_TICKET action, but we have since claimed the ticket again. */
	GROUP_ACTION_VOIDED,
	/* Turn a VOIDED action back into RETURN_TICKET if this subtransaction aborts. */
	GROUP_ACTION_REACQUIRE_TICKET,
	/*
	 * Count nleases leases as released in a parallel group. If nleases is 0, just check whether the
	 * group's ticket needs to move.
	 */
	GROUP_ACTION_RELEASE_LEASES,
	/* Recheck the group, because a job in its backlog was removed or modified. */
	GROUP_ACTION_BACKLOG_CHANGED,
	/* Recheck the group, because its settings have changed. */
	GROUP_ACTION_RECHECK
} GroupActionKind;

/* A change to a group, to be applied at pre-commit */
typedef struct GroupAction
{
	SubTransactionId subid;
	int8 kind;
	/* If true, don't wait for the group lock; leave the work to the scheduler instead. */
	bool may_defer;
	int32 queue_id;
	/* Index of the previous action for the same job or group, or -1. Set by link_actions(). */
	int32 prev_in_chain;
	text *key;      /* group key, allocated in group_action_context */
	int64 group_id; /* for RETURN_TICKET and RELEASE_LEASES */
	union
	{
		BacklogRow row;                  /* JOIN: jobs are appended in row.group_seq order */
		GroupTicketReturn ticket_return; /* RETURN_TICKET */
		int64 nleases;                   /* RELEASE_LEASES */
		bool check_empty_only;           /* BACKLOG_CHANGED: only check if the group is now empty */
		int voided_index;                /* REACQUIRE_TICKET: index of the voided action */
	} u;
} GroupAction;

#define GROUP_ACTION(i) (&((GroupAction *) group_actions.items)[i])

extern DeferredList group_actions; /* list of GroupAction */

/* Was the action cancelled? "cancelled" is the result of group_action_cancelled_flags(). */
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
