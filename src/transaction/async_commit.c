/*-------------------------------------------------------------------------
 *
 * async_commit.c
 *		Decides whether a commit waits for the WAL flush.
 *
 * Some calls are safe to lose in a crash. If an extend or a first attempt's dequeue is lost, the
 * job simply goes to another worker. A transaction that did nothing else can therefore commit
 * asynchronously. We detect writes by the user's own statements by checking whether our WAL
 * position moved outside of jobq calls.
 *
 * A library loaded before jobq runs its commit callback after this decision, and may still write.
 * Citus, for example, records the commit of its distributed transaction there, which must survive a
 * crash. In that case, we flush right after committing.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/instrument.h"
#include "replication/syncrep.h"

#include "base/guc.h"
#include "transaction/async_commit.h"

static XLogRecPtr last_call_lsn = InvalidXLogRecPtr; /* WAL position after the last jobq call */
static bool only_jobq_wrote_wal = false;             /* no WAL written outside jobq calls? */
static bool must_flush = false;                      /* does any call need to be durable? */
static int saved_synchronous_commit = -1;            /* user's setting, or -1 if not overridden */
static int64 precommit_wal_records; /* our WAL record count when we overrode the setting */

/* At the start of a jobq call, check whether the transaction has written any other WAL. */
void
async_commit_call_begin(bool is_first_call)
{
	if (is_first_call)
	{
		only_jobq_wrote_wal = XLogRecPtrIsInvalid(XactLastRecEnd);
		must_flush = false;
	}
	else if (XactLastRecEnd != last_call_lsn)
		only_jobq_wrote_wal = false;
}

/* Record the end of a jobq call. async_ok means that the call is safe to lose in a crash. */
void
async_commit_call_end(bool async_ok)
{
	must_flush |= !async_ok;
	last_call_lsn = XactLastRecEnd;
}

/* Would committing now wait for the WAL flush? Must not be used in the middle of a jobq call. */
bool
async_commit_would_wait(void)
{
	return synchronous_commit > SYNCHRONOUS_COMMIT_OFF &&
		   !(jobq_async_dequeue && only_jobq_wrote_wal && !must_flush &&
			 XactLastRecEnd == last_call_lsn);
}

/*
 * At pre-commit, turn off synchronous_commit if the whole transaction is safe to lose in a crash.
 */
void
async_commit_precommit(void)
{
	Assert(saved_synchronous_commit < 0);

	if (synchronous_commit > SYNCHRONOUS_COMMIT_OFF && !async_commit_would_wait())
	{
		saved_synchronous_commit = synchronous_commit;
		synchronous_commit = SYNCHRONOUS_COMMIT_OFF;
		precommit_wal_records = pgWalUsage.wal_records;
	}
}

/*
 * Restore synchronous_commit after commit or abort. If anything besides the commit record was
 * written after we turned it off, wait for the flush and for standbys as a synchronous commit
 * would. Does not raise errors.
 */
void
async_commit_at_xact_end(bool committed)
{
	if (saved_synchronous_commit < 0)
		return;
	synchronous_commit = saved_synchronous_commit;
	saved_synchronous_commit = -1;
	if (committed && pgWalUsage.wal_records > precommit_wal_records + 1)
	{
		XLogFlush(XactLastCommitEnd);
		SyncRepWaitForLSN(XactLastCommitEnd, true);
	}
}
