/*-------------------------------------------------------------------------
 *
 * write_guard.c
 *		Lets only superusers write jobq's tables.
 *
 * The C code trusts the rows that it reads, so a forged row could crash the server or run a handler
 * as another role. Privileges alone cannot prevent that, because pg_write_all_data bypasses them.
 * Every table therefore has a statement-level trigger that refuses other roles. Only the tables'
 * owner can disable or drop it, and table_guard.c refuses to replace it.
 *
 * jobq's own writes either bypass the executor or run as the owner of the tables.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/rel.h"

#include "cache/extension_members.h"
#include "hooks/write_guard.h"

/* Raises 42501 unless the user is a superuser. An insert is probably part of a restore. */
static void
require_superuser(Oid relid, bool is_insert)
{
	if (superuser())
		return;
	ereport(ERROR,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("permission denied to write to %s", qualified_relation_name(relid)),
			 errdetail("Only a superuser can change jobq's tables directly."),
			 is_insert
				 ? errhint("Restore the dump as a superuser, or leave out queues and jobs with "
						   "pg_dump --exclude-table-data='jobq*.*'.")
				 : errhint("Use jobq's functions instead.")));
}

/* Implements the trigger. Raises 42501 unless the user is a superuser. */
void
write_guard_check(const TriggerData *trigger)
{
	require_superuser(RelationGetRelid(trigger->tg_relation),
					  TRIGGER_FIRED_BY_INSERT(trigger->tg_event));
}

/*
 * Raises the trigger's error before a COPY into one of jobq's tables. Most roles lack the INSERT
 * privilege, so the server would refuse their restore before the trigger could say what to do.
 */
void
write_guard_check_copy(Oid relid)
{
	if (extension_has_member(RelationRelationId, relid))
		require_superuser(relid, true);
}
