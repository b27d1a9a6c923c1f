/*-------------------------------------------------------------------------
 *
 * debug.c
 *		Injection points at which a test can pause a session.
 *
 * The test acquires the advisory lock hashtext(name) in one session, and sets jobq.debug_point in
 * the session that it wants to pause. On reaching the named point, that session blocks until the
 * lock is released.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/debug.h"

#ifdef JOBQ_DEBUG
#include "catalog/pg_collation.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"

#include "base/guc.h"

/*
 * If this debug point is enabled, block while another session holds its advisory lock. Must not be
 * called while holding an LWLock. Background workers disable their short lock_timeout here, so that
 * they stay paused even if the test is slow.
 */
void
debug_point(const char *name)
{
	LOCKTAG tag;
	int64 key;
	int lock_timeout = LockTimeout;

	if (jobq_debug_point == NULL || strstr(jobq_debug_point, name) == NULL)
		return;
	key = DatumGetInt32(
		DirectFunctionCall1Coll(hashtext, C_COLLATION_OID, CStringGetTextDatum(name)));
	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (key >> 32), (uint32) key, 1);
	if (MyBgworkerEntry)
		LockTimeout = 0;
	PG_TRY();
	{
		(void) LockAcquire(&tag, ShareLock, true, false);
	}
	PG_FINALLY();
	{
		LockTimeout = lock_timeout;
	}
	PG_END_TRY();
	LockRelease(&tag, ShareLock, true);
}

/*
 * Simulate a full disk. Raises 53100 if jobq.debug_point contains "disk-full" and another session
 * holds the advisory lock whose key is the table's OID.
 */
void
debug_disk_full(Oid table)
{
	LOCKTAG tag;

	if (jobq_debug_point == NULL || strstr(jobq_debug_point, "disk-full") == NULL)
		return;
	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, 0, table, 1);
	if (LockAcquire(&tag, ShareLock, true, true) == LOCKACQUIRE_NOT_AVAIL)
		ereport(ERROR, (errcode(ERRCODE_DISK_FULL), errmsg("simulated full disk")));
	LockRelease(&tag, ShareLock, true);
}
#endif
