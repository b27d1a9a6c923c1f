/*-------------------------------------------------------------------------
 *
 * commit.c
 *		Runs a transaction's deferred work at commit or rollback.
 *
 * A jobq call changes its own rows immediately, but only records notes about its effects on other
 * jobs, other sessions and shared memory. The functions called from this file apply those notes.
 * transaction/README.md explains their order.
 *
 * Before the commit, they can write rows. If one of them raises an error, the transaction is rolled
 * back. After a commit or a rollback, none of them may allocate memory or fail, because an error
 * could not undo the commit any more.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"

#include "background/handler_run.h"
#include "base/background_worker.h"
#include "cache/installation.h"
#include "hooks/commit.h"
#include "jobs/claims/rate.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_commit.h"
#include "jobs/groups/group_note.h"
#include "jobs/test_transaction.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/step.h"
#include "shmem/executor_slots.h"
#include "shmem/group_joins.h"
#include "shmem/hanging_commits.h"
#include "shmem/test_clock.h"
#include "store/ids_and_tokens.h"
#include "transaction/async_commit.h"
#include "transaction/commit_wait.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/*
 * Writes the rows that follow from the notes. Drops of queues are held off first, because a
 * transaction that drops a queue may wait for the locks of the next steps. Dependencies come before
 * backlogs, because a job that becomes ready may join a group.
 *
 * Writes nothing if the transaction has dropped the extension, and the tables with it.
 */
static void
write_what_follows(bool prepare)
{
	test_transaction_check_commit();
	if (xact_dropped_extension())
	{
		xact_closed = true;
		return;
	}
	commit_wait_begin();
	step_write_noted_progress(); /* It locks jobs, and they come before queues. */
	queue_drop_hold_off(prepare);
	dependency_resolve(prepare, false);
	if (named_jobs.n > 0)
		outcome_renew_named(prepare);
	outcome_keep_for_waiters(prepare);
	xact_closed = true;
	group_commit(prepare, false);
}

static void
after_commit(void)
{
	group_joins_withdraw();
	installation_end_xact(true);
	async_commit_restore(true);
	rate_committed();
	dependency_committed();
	xact_committed(); /* the jobs first, then the events about them */
	event_end(true);
	wake_job_waiters();
	wake_drained_workers();
}

static void
after_abort(void)
{
	group_joins_withdraw();
	id_jobs_done();
	installation_end_xact(false);
	async_commit_restore(false);
	rate_aborted(InvalidSubTransactionId);
	xact_aborted();
	event_end(false);
	wake_forget();
}

/* Called after a commit, a rollback or a PREPARE TRANSACTION. */
static void
forget_notes(void)
{
	commit_wait_end();
	test_transaction_end();
	hanging_commits_unlist();
	dependency_forget();
	note_list_empty(&named_jobs);
	note_list_empty(&erase_notes);
	group_note_forget_all();
	note_list_empty(&rate_notes);
	executor_slot_allow_starts();
	test_clock_end_local();
	xact_closed = false;
}

static void
carry_out_notes(XactEvent event)
{
	if (!xact_used)
	{
		/*
		 * Another library may call a function of jobq in its own callback after this one. What that
		 * call notes would be lost, so xact_closed makes it fail.
		 */
		xact_closed = event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE;
		return;
	}
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			xact_committing();
			write_what_follows(false);
			async_commit_choose();
			event_reserve();
			installation_before_commit();
			break;
		case XACT_EVENT_PRE_PREPARE:
			xact_check_prepare();
			rate_check_prepare();
			write_what_follows(true);
			break;
		case XACT_EVENT_COMMIT:
			after_commit();
			forget_notes();
			break;
		case XACT_EVENT_ABORT:
			after_abort();
			forget_notes();
			break;
		case XACT_EVENT_PREPARE:
			xact_prepared();
			event_end(false);
			wake_forget();
			forget_notes();
			break;
		default:
			break;
	}
}

static void
xact_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		background_worker_become_self();
	carry_out_notes(event);
	handler_run_set_committing(event == XACT_EVENT_PRE_COMMIT);
}

static void
subxact_callback(SubXactEvent event, SubTransactionId subid, SubTransactionId parent, void *arg)
{
	bool committed = event == SUBXACT_EVENT_COMMIT_SUB;

	if (!xact_used || (!committed && event != SUBXACT_EVENT_ABORT_SUB))
		return;
	if (!committed)
	{
		id_jobs_aborted(subid);
		rate_aborted(subid);
	}
	test_transaction_end_subxact(subid, parent, committed);
	xact_end_subxact(subid, parent, committed);
	event_end_subxact(subid, parent, committed);
	note_list_end_subxact(&dependency_notes, subid, parent, committed);
	note_list_end_subxact(&named_jobs, subid, parent, committed);
	note_list_end_subxact(&erase_notes, subid, parent, committed);
	note_list_end_subxact(&rate_notes, subid, parent, committed);
	group_note_end_subxact(subid, parent, committed);
}

/* Registers the callbacks. Called once, from _PG_init. */
void
commit_init(void)
{
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}
