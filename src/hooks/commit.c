/*-------------------------------------------------------------------------
 *
 * commit.c
 *		Run a transaction's deferred work at commit or abort.
 *
 * A jobq call modifies its own rows immediately, but defers its effects on other jobs, other
 * sessions and shared memory. The functions called from this file apply those deferred actions. See
 * transaction/README.md for why they run in this order.
 *
 * Pre-commit steps can write rows, and an error in any of them aborts the transaction. Steps that
 * run after commit or abort must not allocate memory or fail, because it is too late to roll back.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"

#include "background/handler_run.h"
#include "base/background_worker.h"
#include "cache/installation.h"
#include "hooks/commit.h"
#include "hooks/extension_drop.h"
#include "hooks/outbox_receiver.h"
#include "jobs/claims/rate.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_action.h"
#include "jobs/groups/group_commit.h"
#include "jobs/test_transaction.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/step.h"
#include "shmem/executor_slots.h"
#include "shmem/group_joins.h"
#include "shmem/lease_grace.h"
#include "shmem/retention_hold.h"
#include "shmem/test_clock.h"
#include "store/ids_and_tokens.h"
#include "transaction/async_commit.h"
#include "transaction/commit_wait.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/*
 * Apply the deferred actions that write rows. Nothing is written if this transaction has dropped
 * the extension, since the tables are gone.
 *
 * We lock out concurrent queue drops first, because a transaction that is dropping a queue may wait
 * for locks that the later steps acquire. Dependencies are resolved before group backlogs are
 * updated, because a job that becomes ready may join a group.
 */
static void
perform_deferred_writes(bool prepare)
{
	test_transaction_check_commit();
	if (xact_has_dropped_extension())
	{
		xact_commit_started = true;
		return;
	}
	commit_wait_begin();
	step_flush_deferred_progress(); /* jobs must be locked before queues */
	queue_drop_precommit(prepare);
	dependency_resolve(prepare, false);
	if (referenced_jobs.nitems > 0)
		outcome_renew_referenced(prepare);
	outcome_precommit(prepare);
	xact_commit_started = true;
	group_precommit(prepare, false);
}

static void
after_commit(void)
{
	group_joins_unpublish();
	installation_at_xact_end(true);
	async_commit_at_xact_end(true);
	lease_grace_unregister_commit();
	rate_at_commit();
	dependency_at_commit();
	xact_at_commit(); /* publish jobs before the events that refer to them */
	event_at_xact_end(true);
	wake_job_waiters();
	wake_drained_workers();
}

static void
after_abort(void)
{
	group_joins_unpublish();
	id_clear_inflight();
	installation_at_xact_end(false);
	async_commit_at_xact_end(false);
	lease_grace_unregister_commit();
	rate_at_abort(InvalidSubTransactionId);
	xact_at_abort();
	event_at_xact_end(false);
	wake_reset();
}

/* Reset per-transaction state after commit, abort or PREPARE TRANSACTION. */
static void
reset_deferred_state(void)
{
	commit_wait_end();
	test_transaction_reset();
	retention_hold_unregister_commit();
	dependency_reset();
	deferred_list_reset(&referenced_jobs);
	deferred_list_reset(&jobs_to_erase);
	group_action_reset();
	deferred_list_reset(&rate_changes);
	executor_slot_allow_starts();
	test_clock_reset_local();
	xact_commit_started = false;
}

static void
handle_xact_event(XactEvent event)
{
	if (!xact_uses_jobq)
	{
		/*
		 * Another library's callback might run after ours and call a jobq function. That call's
		 * deferred actions would be lost, so set xact_commit_started to make it fail instead.
		 */
		xact_commit_started = event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE;
		return;
	}
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			xact_precommit();
			perform_deferred_writes(false);
			async_commit_precommit();
			event_precommit();
			installation_precommit();
			if (TransactionIdIsValid(GetTopTransactionIdIfAny()))
				lease_grace_register_commit(xact_get_db_slot());
			break;
		case XACT_EVENT_PRE_PREPARE:
			xact_check_prepare();
			rate_check_prepare();
			perform_deferred_writes(true);
			break;
		case XACT_EVENT_COMMIT:
			after_commit();
			reset_deferred_state();
			break;
		case XACT_EVENT_ABORT:
			after_abort();
			reset_deferred_state();
			break;
		case XACT_EVENT_PREPARE:
			xact_at_prepare();
			event_at_xact_end(false);
			wake_reset();
			reset_deferred_state();
			break;
		default:
			break;
	}
}

static void
xact_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		background_worker_reset_role();
	outbox_receiver_at_xact_event(event);
	extension_drop_at_xact_event(event);
	handle_xact_event(event);
	handler_run_set_committing(event == XACT_EVENT_PRE_COMMIT);
}

static void
subxact_callback(SubXactEvent event, SubTransactionId subid, SubTransactionId parent, void *arg)
{
	bool committed = event == SUBXACT_EVENT_COMMIT_SUB;

	if (!xact_uses_jobq || (!committed && event != SUBXACT_EVENT_ABORT_SUB))
		return;
	if (!committed)
	{
		id_at_subxact_abort(subid);
		rate_at_abort(subid);
	}
	test_transaction_at_subxact_end(subid, parent, committed);
	xact_at_subxact_end(subid, parent, committed);
	event_at_subxact_end(subid, parent, committed);
	deferred_list_at_subxact_end(&dependency_actions, subid, parent, committed);
	deferred_list_at_subxact_end(&referenced_jobs, subid, parent, committed);
	deferred_list_at_subxact_end(&jobs_to_erase, subid, parent, committed);
	deferred_list_at_subxact_end(&rate_changes, subid, parent, committed);
	group_action_at_subxact_end(subid, parent, committed);
}

/* Register the transaction callbacks. Called once, from _PG_init(). */
void
commit_hooks_init(void)
{
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}
