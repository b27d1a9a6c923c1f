/*-------------------------------------------------------------------------
 *
 * async_commit.c
 *		Decides whether a commit waits for the disk.
 *
 * A crash can undo some calls without harm: if a dequeue of a first attempt is lost, or an extend,
 * another worker gets the job. If a transaction has done nothing else, its commit does not wait for
 * the disk. If the position in the WAL has moved since the last call, the user's own statements
 * have written something.
 *
 * A library loaded before jobq runs its commit callback after this decision, and may still write.
 * Citus, for example, records the commit of its distributed transaction there, which must survive a
 * crash. In that case, the flush is awaited after the commit.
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

static XLogRecPtr last_call_lsn = InvalidXLogRecPtr; /* position in the WAL after the last call */
static bool only_jobq_wrote_wal = false;             /* only calls have written WAL so far */
static bool must_flush = false;                      /* a crash must not undo one of the calls */
static int saved_synchronous_commit = -1;            /* the setting of the user; -1: not changed */
static int64 precommit_wal_records; /* WAL records of this process when the setting was changed */

/* Begins a call. first is true for the first call of a transaction. */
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

/* Ends a call. may_be_lost is true if a crash can undo it without harm. */
void
async_commit_call_end(bool async_ok)
{
	must_flush |= !async_ok;
	last_call_lsn = XactLastRecEnd;
}

/* Returns true if a commit would now wait for the disk. Call this outside of calls. */
bool
async_commit_would_wait(void)
{
	return synchronous_commit > SYNCHRONOUS_COMMIT_OFF &&
		   !(jobq_async_dequeue && only_jobq_wrote_wal && !must_flush &&
			 XactLastRecEnd == last_call_lsn);
}

/* Before a commit: turns synchronous_commit off if a crash can undo all without harm. */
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
 * After a commit or an abort: restores the setting. If more than the commit record was written
 * since the choice, waits as a synchronous commit does. That raises no error.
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
