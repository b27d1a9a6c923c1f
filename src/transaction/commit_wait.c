/*-------------------------------------------------------------------------
 *
 * commit_wait.c
 *		Time-limited lock waits during pre-commit.
 *
 * statement_timeout does not apply to COMMIT, so these functions raise 55P03 if a wait exceeds
 * lock_timeout or jobq.commit_timeout.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/lmgr.h"
#include "storage/proc.h"

#include "base/guc.h"
#include "transaction/commit_wait.h"
#include "transaction/xact.h"

static int commit_lock_timeout_ms;     /* if nonzero, overrides lock_timeout at commit */
static int saved_lock_timeout_ms = -1; /* original lock_timeout, or -1 */

/*
 * Override lock_timeout for this transaction's commit. This is much cheaper than SET LOCAL. The
 * transaction must have called xact_call_begin().
 */
void
commit_wait_set_timeout(int timeout_ms)
{
	Assert(xact_uses_jobq);

	commit_lock_timeout_ms = timeout_ms;
}

/* Apply the lock_timeout override, if any. Called before the commit acquires its first lock. */
void
commit_wait_begin(void)
{
	Assert(saved_lock_timeout_ms < 0);

	if (commit_lock_timeout_ms == 0)
		return;
	saved_lock_timeout_ms = LockTimeout;
	LockTimeout = commit_lock_timeout_ms;
}

/* Restore lock_timeout at transaction end, whatever the outcome. */
void
commit_wait_end(void)
{
	if (saved_lock_timeout_ms >= 0)
		LockTimeout = saved_lock_timeout_ms;
	saved_lock_timeout_ms = -1;
	commit_lock_timeout_ms = 0;
}

/* Acquire a lock, or wait for xid if tag is NULL, subject to jobq.commit_timeout. */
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

/* Acquire a transaction-level lock, subject to jobq.commit_timeout. */
void
commit_acquire_lock(const LOCKTAG *tag, LOCKMODE mode)
{
	wait_with_timeout(tag, mode, InvalidTransactionId);
}

/* Wait for another transaction to commit or abort, subject to jobq.commit_timeout. */
void
commit_wait_for_xact(TransactionId xid)
{
	wait_with_timeout(NULL, NoLock, xid);
}
