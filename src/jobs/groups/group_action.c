/*-------------------------------------------------------------------------
 *
 * group_action.c
 *		Per-transaction list of deferred group actions, used by group_backlog.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

#include "jobs/groups/group_action.h"
#include "jobs/groups/group_settings.h"
#include "transaction/xact.h"

DeferredList group_actions = {NULL, sizeof(GroupAction), 0, 0};
static MemoryContext group_action_context = NULL;

/*
 * For fast lookup, actions are linked into one chain per job and one per group, newest first. The
 * chains are built lazily, so a transaction that does no lookups doesn't pay for them.
 */
typedef struct GroupActionChain
{
	int64 chain_key; /* hash key: see action_chain_key() */
	int last_index;  /* index of the newest action in the chain */
} GroupActionChain;

static HTAB *action_chains = NULL; /* in group_action_context */
static int nchained = 0;           /* number of actions processed by link_actions() */

/*
 * Add an action in the current subtransaction. queue and key are NULL if the action doesn't refer
 * to a group. Raises 55000 if group_precommit() has already run.
 */
GroupAction *
group_action_add(GroupActionKind kind, QueueInfo *queue, const text *key)
{
	GroupAction *action;
	GroupAction *last = group_actions.nitems > 0 ? GROUP_ACTION(group_actions.nitems - 1) : NULL;
	text *copy = NULL;

	Assert(xact_uses_jobq);

	xact_check_not_committing();
	if (group_action_context == NULL)
		group_action_context = AllocSetContextCreate(
			TopMemoryContext, "jobq groups of the transaction", ALLOCSET_DEFAULT_SIZES);
	if (key && last && last->key && keys_equal(last->key, key))
		copy = last->key;
	else if (key)
	{
		Size len = VARSIZE_ANY_EXHDR(key);

		copy = MemoryContextAlloc(group_action_context, len + VARHDRSZ);
		SET_VARSIZE(copy, len + VARHDRSZ);
		memcpy(VARDATA(copy), VARDATA_ANY(key), len);
	}
	action = deferred_list_append(&group_actions);
	action->subid = GetCurrentSubTransactionId();
	action->kind = kind;
	if (queue)
	{
		action->queue_id = queue->id;
		action->key = copy;
	}
	return action;
}

/* Hash a group to a negative chain key. Collisions are rare but possible. */
static int64
group_chain_key(int32 queue_id, const text *key)
{
	uint64 hash = hash_any_extended((const unsigned char *) VARDATA_ANY(key),
									VARSIZE_ANY_EXHDR(key), (uint32) queue_id);

	return -(int64) (hash >> 1) - 1;
}

/*
 * Return the key of the lookup chain that an action belongs to. The key is either a job ID or a
 * group's hash, which is negative. Returns 0 if this kind of action is never looked up.
 */
static int64
action_chain_key(const GroupAction *action)
{
	switch ((GroupActionKind) action->kind)
	{
		case GROUP_ACTION_JOIN:
		case GROUP_ACTION_CANCEL_JOIN:
			return action->u.row.job_id;
		case GROUP_ACTION_RETURN_TICKET:
		case GROUP_ACTION_VOIDED:
			return group_chain_key(action->queue_id, action->key);
		case GROUP_ACTION_RELEASE_LEASES:
		case GROUP_ACTION_REACQUIRE_TICKET:
		case GROUP_ACTION_BACKLOG_CHANGED:
		case GROUP_ACTION_RECHECK:
			break;
	}
	return 0;
}

/* Add any actions recorded since the last call to the per-job and per-group lookup chains. */
static void
link_actions(void)
{
	if (action_chains == NULL)
	{
		HASHCTL info = {.keysize = sizeof(int64),
						.entrysize = sizeof(GroupActionChain),
						.hcxt = group_action_context};

		action_chains =
			hash_create("jobq group actions", 256, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	for (; nchained < group_actions.nitems; nchained++)
	{
		int64 chain_key = action_chain_key(GROUP_ACTION(nchained));
		GroupActionChain *chain;
		bool found;

		if (chain_key == 0)
			continue;
		chain = hash_search(action_chains, &chain_key, HASH_ENTER, &found);
		GROUP_ACTION(nchained)->prev_in_chain = found ? chain->last_index : -1;
		chain->last_index = nchained;
	}
}

/* Remove the actions at index "first" and above from their lookup chains. Cannot fail. */
static void
unlink_actions(int first)
{
	while (nchained > first)
	{
		const GroupAction *action = GROUP_ACTION(--nchained);
		int64 chain_key = action_chain_key(action);

		if (chain_key == 0)
			continue;
		if (action->prev_in_chain < 0)
			(void) hash_search(action_chains, &chain_key, HASH_REMOVE, NULL);
		else
			((GroupActionChain *) hash_search(action_chains, &chain_key, HASH_FIND, NULL))
				->last_index = action->prev_in_chain;
	}
}

/* Return the index of a chain's newest action, or -1 if there is none. */
static int
find_last_action(int64 chain_key)
{
	GroupActionChain *chain;

	if (group_actions.nitems == 0)
		return -1;
	link_actions();
	chain = hash_search(action_chains, &chain_key, HASH_FIND, NULL);
	return chain ? chain->last_index : -1;
}

/* Return the index of the group's GROUP_ACTION_RETURN_TICKET, or -1 if there is none. */
int
group_action_find_ticket_return(int32 queue_id, const text *key)
{
	int i = find_last_action(group_chain_key(queue_id, key));

	while (i >= 0 &&
		   (GROUP_ACTION(i)->queue_id != queue_id || !keys_equal(GROUP_ACTION(i)->key, key)))
		i = GROUP_ACTION(i)->prev_in_chain;
	return i >= 0 && GROUP_ACTION(i)->kind == GROUP_ACTION_RETURN_TICKET ? i : -1;
}

/* Return the index of the job's GROUP_ACTION_JOIN, or -1 if there is none or it was cancelled. */
int
group_action_find_join(int64 job_id)
{
	int i = find_last_action(job_id);

	return i >= 0 && GROUP_ACTION(i)->kind != GROUP_ACTION_CANCEL_JOIN ? i : -1;
}

/*
 * Void a GROUP_ACTION_RETURN_TICKET, because we are taking the ticket back. The action is
 * reinstated if the current subtransaction aborts.
 */
void
group_action_reacquire_ticket(int index)
{
	Assert(GROUP_ACTION(index)->kind == GROUP_ACTION_RETURN_TICKET);

	if (GROUP_ACTION(index)->subid != GetCurrentSubTransactionId())
		group_action_add(GROUP_ACTION_REACQUIRE_TICKET, NULL, NULL)->u.voided_index = index;
	GROUP_ACTION(index)->kind = GROUP_ACTION_VOIDED;
}

/*
 * Return a palloc'd array with one flag per action. A flag is true if the action was cancelled by a
 * later GROUP_ACTION_CANCEL_JOIN. Returns NULL if nothing was cancelled.
 */
bool *
group_action_cancelled_flags(void)
{
	bool *cancelled = NULL;

	for (int i = 0; i < group_actions.nitems; i++)
	{
		if (GROUP_ACTION(i)->kind != GROUP_ACTION_CANCEL_JOIN)
			continue;
		if (cancelled == NULL)
		{
			link_actions();
			cancelled =
				MemoryContextAllocHuge(CurrentMemoryContext, group_actions.nitems * sizeof(bool));
			memset(cancelled, 0, group_actions.nitems * sizeof(bool));
		}
		for (int j = GROUP_ACTION(i)->prev_in_chain; j >= 0 && !cancelled[j];
			 j = GROUP_ACTION(j)->prev_in_chain)
			cancelled[j] = true;
	}
	return cancelled;
}

/* Empty the lookup chains before the action list is replaced. Cannot fail. */
void
group_action_reset_chains(void)
{
	unlink_actions(0);
}

void
group_action_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	int old_nitems = group_actions.nitems;

	deferred_list_at_subxact_end(&group_actions, subid, parent, committed);
	for (int i = group_actions.nitems; i < old_nitems; i++)
		if (GROUP_ACTION(i)->kind == GROUP_ACTION_REACQUIRE_TICKET)
			GROUP_ACTION(GROUP_ACTION(i)->u.voided_index)->kind = GROUP_ACTION_RETURN_TICKET;
	unlink_actions(group_actions.nitems);
}

/* Discard all actions at end of transaction. */
void
group_action_reset(void)
{
	deferred_list_reset(&group_actions);
	action_chains = NULL;
	nchained = 0;
	if (group_action_context)
		MemoryContextReset(group_action_context);
}
