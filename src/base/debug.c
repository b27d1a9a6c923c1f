/*-------------------------------------------------------------------------
 *
 * debug.c
 *		Debug points: places in the code where a test can stop a session.
 *
 * The test takes the advisory lock hashtext(name) in another session and sets jobq.debug_point in
 * the session to stop. At the point with this name, that session waits until the lock is free.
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
 * Waits while another session holds the advisory lock of this point. Must not be called under an
 * LWLock. A background worker ignores its short lock_timeout here, so that a slow test still finds
 * it waiting.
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
 * Simulates a full disk. Raises 53100 if jobq.debug_point contains "disk-full" and another session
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
