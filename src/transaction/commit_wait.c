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
