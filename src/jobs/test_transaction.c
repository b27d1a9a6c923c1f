/*-------------------------------------------------------------------------
 *
 * test_transaction.c
 *		Lets a test enqueue and run jobs inside one transaction that it later rolls back.
 *
 * Normally, jobs join their groups and dependents become ready just before commit. "Settling" a
 * transaction does that work early. The group and dependency protocols assume that it happens once
 * per transaction, so a settled transaction is not allowed to commit.
 *
 * We keep the deferred actions after applying them, because ROLLBACK TO SAVEPOINT could undo their
 * effects. In that case, any actions recorded before the savepoint must be applied again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"

#include "base/limits.h"
#include "jobs/claims/due_ticket.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/groups/group_action.h"
#include "jobs/groups/group_commit.h"
#include "jobs/test_transaction.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "transaction/xact.h"

/* Deferred actions saved in case a subtransaction aborts */
typedef struct StashedActions
{
	SubTransactionId subid; /* subtransaction that stashed the actions */
	bool was_test;          /* previous value of xact_is_test */
	DeferredList groups;
	DeferredList dependencies;
} StashedActions;

static DeferredList stashed_actions = {NULL, sizeof(StashedActions), 0, 0};

#define STASHED_ACTIONS(i) (&((StashedActions *) stashed_actions.items)[i])

/* Stash all deferred group and dependency actions, so that they aren't applied at commit. */
void
test_transaction_stash_actions(void)
{
	StashedActions *stash = deferred_list_append(&stashed_actions);

	stash->subid = GetCurrentSubTransactionId();
	stash->was_test = xact_is_test;
	group_action_reset_chains();
	stash->groups = deferred_list_detach(&group_actions);
	stash->dependencies = deferred_list_detach(&dependency_actions);
	dependency_reset();
}

/* Replace the current deferred actions with the most recently stashed set. Cannot fail. */
static void
restore_stashed_actions(void)
{
	StashedActions *stash = STASHED_ACTIONS(--stashed_actions.nitems);

	xact_is_test = stash->was_test;
	group_action_reset_chains();
	deferred_list_replace(&group_actions, &stash->groups);
	deferred_list_replace(&dependency_actions, &stash->dependencies);
}

/*
 * Do the pre-commit work for groups and dependencies now. The locks this acquires are held until
 * end of transaction. Must be called between xact_call_begin() and xact_call_end().
 */
void
test_transaction_settle(void)
{
	if (xact_is_test && group_actions.nitems == 0 && dependency_actions.nitems == 0)
		return;
	dependency_resolve(false, true);
	group_precommit(false, true);
	test_transaction_stash_actions();
	xact_is_test = true;
}

/*
 * Prepare for a claim in a test transaction. The scheduler can't see our uncommitted rows, so in
 * addition to applying deferred actions, we reclaim the queue's expired leases and promote its due
 * tickets ourselves.
 */
void
test_transaction_catch_up(DbSlot *db, QueueInfo *queue)
{
	int64 first_seq = PG_INT64_MAX;

	test_transaction_settle();
	(void) expired_lease_reclaim_for_queue(db, queue, JOBQ_MAX_BATCH, true, &first_seq);
	due_ticket_promote_for_claim(db, queue, JOBQ_MAX_BATCH, DT_NOBEGIN, true, &first_seq);
	test_transaction_settle();
}

/* At pre-commit, raise 2D000 if the transaction has called test_settle(). */
void
test_transaction_check_commit(void)
{
	if (xact_is_test)
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
						errmsg("cannot commit a transaction that has called jobq.test_settle()"),
						errhint("Roll back the transaction, or remove the call. It is only needed "
								"in tests that never commit.")));
}

/*
 * Restore stashed actions on subtransaction abort. This must run before the action lists' own
 * subtransaction cleanup. Cannot fail.
 */
void
test_transaction_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	while (!committed && stashed_actions.nitems > 0 &&
		   STASHED_ACTIONS(stashed_actions.nitems - 1)->subid >= subid)
		restore_stashed_actions();
	deferred_list_at_subxact_end(&stashed_actions, subid, parent, committed);
}

/* End-of-transaction cleanup, which must run before the action lists are reset. Cannot fail. */
void
test_transaction_reset(void)
{
	while (stashed_actions.nitems > 0)
		restore_stashed_actions();
}
