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

static int limit;         /* replaces lock_timeout during this commit, unless it is 0 */
static int replaced = -1; /* the value that it has replaced, or -1 */

/*
 * Gives the commit of this transaction a lock_timeout of its own, in milliseconds. The transaction
 * must have called xact_call_begin(). This costs far less than SET LOCAL.
 */
void
commit_wait_limit(int timeout)
{
	Assert(xact_used);

	limit = timeout;
}

/* Called before the commit takes its first lock. */
void
commit_wait_begin(void)
{
	Assert(replaced < 0);

	if (limit == 0)
		return;
	replaced = LockTimeout;
	LockTimeout = limit;
}

/* Called when the transaction has ended, in whatever way. */
void
commit_wait_end(void)
{
	if (replaced >= 0)
		LockTimeout = replaced;
	replaced = -1;
	limit = 0;
}

/* Takes a lock, or waits for the end of a transaction if tag is NULL. */
static void
wait_with_timeout(const LOCKTAG *tag, LOCKMODE mode, TransactionId xid)
{
	int saved = LockTimeout;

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
		LockTimeout = saved;
	}
	PG_END_TRY();
}

/* Takes a lock, at most until the transaction ends. */
void
commit_lock(const LOCKTAG *tag, LOCKMODE mode)
{
	wait_with_timeout(tag, mode, InvalidTransactionId);
}

/* Waits for the end of another transaction. */
void
commit_wait_for(TransactionId xid)
{
	wait_with_timeout(NULL, NoLock, xid);
}
