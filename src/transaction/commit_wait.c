/*-------------------------------------------------------------------------
 *
 * commit_wait.c
 *		Waits for locks just before a commit.
 *
 * statement_timeout does not apply to a COMMIT. So these functions raise 55P03 if they have to wait
 * longer than lock_timeout or jobq.commit_timeout.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/lmgr.h"
#include "storage/proc.h"

#include "base/guc.h"
#include "transaction/commit_wait.h"
#include "transaction/xact.h"

static int commit_lock_timeout_ms; /* replaces lock_timeout during this commit, unless it is 0 */
static int saved_lock_timeout_ms = -1; /* the value that it has replaced, or -1 */

/*
 * Gives the commit of this transaction a lock_timeout of its own, in milliseconds. The transaction
 * must have called xact_call_begin(). This costs far less than SET LOCAL.
 */
void
commit_wait_set_timeout(int timeout_ms)
{
	Assert(xact_uses_jobq);

	commit_lock_timeout_ms = timeout_ms;
}

/* Called before the commit takes its first lock. */
void
commit_wait_begin(void)
{
	Assert(saved_lock_timeout_ms < 0);

	if (commit_lock_timeout_ms == 0)
		return;
	saved_lock_timeout_ms = LockTimeout;
	LockTimeout = commit_lock_timeout_ms;
}

/* Called when the transaction has ended, in whatever way. */
void
commit_wait_end(void)
{
	if (saved_lock_timeout_ms >= 0)
		LockTimeout = saved_lock_timeout_ms;
	saved_lock_timeout_ms = -1;
	commit_lock_timeout_ms = 0;
}

/* Takes a lock, or waits for the end of a transaction if tag is NULL. */
static void
wait_with_timeout(const LOCKTAG *tag, LOCKMODE mode, TransactionId xid)
{
	int old_timeout = LockTimeout;

	if (jobq_commit_timeout > 0 && (LockTimeout == 0 || LockTimeout > jobq_commit_timeout))
		LockTimeout = jobq_commit_timeout;
	PG_TRY();
	{
		if (tag)
			(void) LockAcquire(tag, mode, false, false);
		else
			XactLockTableWait(xid, NULL, NULL, XLTW_None);
	}
	PG_FINALLY();
	{
		LockTimeout = old_timeout;
	}
	PG_END_TRY();
}

/* Takes a lock, at most until the transaction ends. */
void
commit_acquire_lock(const LOCKTAG *tag, LOCKMODE mode)
{
	wait_with_timeout(tag, mode, InvalidTransactionId);
}

/* Waits for the end of another transaction. */
void
commit_wait_for_xact(TransactionId xid)
{
	wait_with_timeout(NULL, NoLock, xid);
}
