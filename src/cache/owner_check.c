/*-------------------------------------------------------------------------
 *
 * owner_check.c
 *		Checks that superusers own all members of the extension (rule 1 of SECURITY.md).
 *
 * Looking up every member would more than double the cost of a session's first call. Normally the
 * bootstrap superuser owns them all, and a session that finds this records it in shared memory. New
 * sessions then check only that role. Whether a role is a superuser is never shared, so changing a
 * role needs no invalidation.
 *
 * A transaction that alters a member clears the record, and holds a lock that keeps others from
 * setting it again until the transaction ends. A standby replays such changes without running
 * hooks, so it never sets the record.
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

/* The lock's sub-ID. PostgreSQL locks the extension itself with 0. */
#define OWNER_LOCK_SUBID 1

static bool first_check_done = false;
static bool members_altered = false; /* what this session sees may be uncommitted */

static LOCKTAG
owner_check_locktag(Oid extension)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, extension, OWNER_LOCK_SUBID);
	return tag;
}

/* Returns the extension whose members all belong to the bootstrap superuser, or InvalidOid. */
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

/* Sets what get_verified_extension() returns, unless the database has no slot yet. */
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

/* Looks up the owner of every member, and updates the record. */
static void
check_member_owners(Oid extension)
{
	LOCKTAG tag = owner_check_locktag(extension);
	bool locked = !members_altered && !RecoveryInProgress() && !IsInParallelMode() &&
				  LockAcquire(&tag, ShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
	ObjectAddress member;
	bool only_bootstrap;
	Oid owner;

	InvalidateCatalogSnapshot(); /* The list of members must be newer than the lock. */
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
 * Raises 55000 if a member of the extension belongs to a role that is not a superuser. That role
 * could have jobq run its code (hooks/owner_guard.c). Only a session's first check uses the record.
 */
void
owner_check(Oid extension)
{
	if (first_check_done || get_verified_extension() != extension ||
		!superuser_arg(BOOTSTRAP_SUPERUSERID))
		check_member_owners(extension);
	first_check_done = true;
}

/* Called when this transaction has altered, added or removed a member. */
void
owner_check_invalidate(Oid extension)
{
	LOCKTAG tag = owner_check_locktag(extension);

	members_altered = true;
	(void) LockAcquire(&tag, RowExclusiveLock, false, false);
	set_verified_extension(InvalidOid);
}
