/*-------------------------------------------------------------------------
 *
 * owner_check.c
 *		Check that all extension members are owned by superusers (rule 1 of SECURITY.md).
 *
 * Looking up every member would more than double the cost of a session's first call. Normally the
 * bootstrap superuser owns them all, so a session that has verified this caches the result in
 * shared memory, and new sessions only need to check that one role. Superuser status itself is
 * never cached there, so altering a role requires no invalidation.
 *
 * A transaction that alters a member clears the shared result, and holds a lock that prevents other
 * sessions from setting it again until the transaction ends. A standby replays such changes without
 * running hooks, so it never caches the result.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_extension.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/snapmgr.h"

#include "cache/extension_members.h"
#include "cache/owner_check.h"
#include "shmem/shmem.h"

/* Sub-ID for our lock tag. PostgreSQL's own locks on the extension use 0. */
#define OWNER_LOCK_SUBID 1

static bool first_check_done = false;
/*
 * True if this session has altered an extension member. The change may be uncommitted, so we must
 * not share our check results with other sessions.
 */
static bool members_altered = false;

static LOCKTAG
owner_check_locktag(Oid extension)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, extension, OWNER_LOCK_SUBID);
	return tag;
}

/*
 * Return the extension's OID if the bootstrap superuser is known to own all of its members, or
 * InvalidOid otherwise.
 */
static Oid
get_verified_extension(void)
{
	Oid extension;
	DbSlot *db;

	if (jobq_shared == NULL)
		return InvalidOid;
	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(MyDatabaseId);
	extension = db ? db->owner_verified_ext_oid : InvalidOid;
	LWLockRelease(&jobq_shared->lock);
	return extension;
}

/* Store the result for get_verified_extension(). No-op if the database has no slot yet. */
static void
set_verified_extension(Oid extension)
{
	DbSlot *db;

	if (jobq_shared == NULL)
		return;
	LWLockAcquire(&jobq_shared->lock, LW_EXCLUSIVE);
	db = shmem_db_find(MyDatabaseId);
	if (db)
		db->owner_verified_ext_oid = extension;
	LWLockRelease(&jobq_shared->lock);
}

/* Check every member's owner, and update the cached result in shared memory. */
static void
check_member_owners(Oid extension)
{
	LOCKTAG tag = owner_check_locktag(extension);
	bool locked = !members_altered && !RecoveryInProgress() && !IsInParallelMode() &&
				  LockAcquire(&tag, ShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
	ObjectAddress member;
	bool only_bootstrap;
	Oid owner;

	InvalidateCatalogSnapshot(); /* read the members with a snapshot taken after locking */
	owner = extension_nonsuperuser_owner(extension, &member, &only_bootstrap);
	set_verified_extension(locked && only_bootstrap && !OidIsValid(owner) ? extension : InvalidOid);
	if (locked)
		LockRelease(&tag, ShareLock, false);
	if (OidIsValid(owner))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s belongs to role \"%s\", which is not a superuser",
						getObjectDescription(&member, false), GetUserNameFromId(owner, false)),
				 errdetail("All jobq objects must be owned by a superuser."),
				 errhint("Transfer ownership to a superuser with ALTER ... OWNER TO or "
						 "REASSIGN OWNED.")));
}

/*
 * Raise 55000 if any extension member is owned by a non-superuser, who could trick jobq into
 * running arbitrary code (see hooks/owner_guard.c). Only a session's first check uses the result
 * cached in shared memory.
 */
void
owner_check(Oid extension)
{
	if (first_check_done || get_verified_extension() != extension ||
		!superuser_arg(BOOTSTRAP_SUPERUSERID))
		check_member_owners(extension);
	first_check_done = true;
}

/*
 * Invalidate the ownership check cached in shared memory. Called when this transaction alters, adds
 * or removes an extension member.
 */
void
owner_check_invalidate(Oid extension)
{
	LOCKTAG tag = owner_check_locktag(extension);

	members_altered = true;
	(void) LockAcquire(&tag, RowExclusiveLock, false, false);
	set_verified_extension(InvalidOid);
}
