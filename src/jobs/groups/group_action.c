/*-------------------------------------------------------------------------
 *
 * group_action.c
 *		Stores a transaction's notes about pending group changes, for group_backlog.c.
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
 * The notes that are searched later form chains: one for each job and one for each group. A chain
 * begins with its last note. The first search puts all notes into chains, so that a transaction
 * that searches nothing need not pay for them.
 */
typedef struct GroupActionChain
{
	int64 chain_key; /* hash key: see action_chain_key() */
	int last_index;  /* index of its last note */
} GroupActionChain;

static HTAB *action_chains = NULL; /* in group_action_context */
static int nchained = 0;           /* so many notes are in chains, or belong to none */

/*
 * Adds a note in the current subtransaction. queue and key are NULL if the note is not about a
 * group. Raises error 55000 if group_precommit() was called already.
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

/* Returns the subject of notes about the ticket of a group. Few groups have the same one. */
static int64
group_chain_key(int32 queue_id, const text *key)
{
	uint64 hash = hash_any_extended((const unsigned char *) VARDATA_ANY(key),
									VARSIZE_ANY_EXHDR(key), (uint32) queue_id);

	return -(int64) (hash >> 1) - 1;
}

/* Returns whose chain a note belongs to: a job id, a negative number for a group, or 0 for none. */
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

/* Puts all notes into their chains. */
static void
link_actions(void)
{
	if (action_chains == NULL)
	{
		HASHCTL info = {.keysize = sizeof(int64),
						.entrysize = sizeof(GroupActionChain),
						.hcxt = group_action_context};

		action_chains =
			hash_create("jobq notes", 256, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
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

/* Takes the notes from this position on out of their chains. Cannot fail. */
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

/* Returns the index of the last note in a chain, or -1 if there is none. */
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

/* Returns the index of the note that the ticket of a group returns, or -1 if there is none. */
int
group_action_find_ticket_return(int32 queue_id, const text *key)
{
	int i = find_last_action(group_chain_key(queue_id, key));

	while (i >= 0 &&
		   (GROUP_ACTION(i)->queue_id != queue_id || !keys_equal(GROUP_ACTION(i)->key, key)))
		i = GROUP_ACTION(i)->prev_in_chain;
	return i >= 0 && GROUP_ACTION(i)->kind == GROUP_ACTION_RETURN_TICKET ? i : -1;
}

/* Returns the index of the note that a job joins a backlog, or -1 if none still holds. */
int
group_action_find_join(int64 job_id)
{
	int i = find_last_action(job_id);

	return i >= 0 && GROUP_ACTION(i)->kind != GROUP_ACTION_CANCEL_JOIN ? i : -1;
}

/*
 * Makes a GROUP_ACTION_RETURN_TICKET void, because the transaction takes the ticket again. The note holds
 * again if the current subtransaction is rolled back.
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
 * Returns a new array that shows for each note whether the transaction has later noted to forget
 * it, or NULL if it has forgotten none.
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

/* Empties the chains, because the list of notes is replaced. Cannot fail. */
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

/* Forgets all notes, because the transaction is over. */
void
group_action_reset(void)
{
	deferred_list_reset(&group_actions);
	action_chains = NULL;
	nchained = 0;
	if (group_action_context)
		MemoryContextReset(group_action_context);
}
