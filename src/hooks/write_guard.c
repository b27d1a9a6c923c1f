/*-------------------------------------------------------------------------
 *
 * write_guard.c
 *		Prevent non-superusers from writing directly to jobq's tables.
 *
 * The C code trusts the rows that it reads, so a forged row could crash the server or run a handler
 * as another role. Privileges alone cannot prevent that, because pg_write_all_data bypasses them.
 * Every table therefore has a statement-level trigger that rejects writes by non-superusers. Only
 * the table owner can disable or drop the trigger, and table_guard.c prevents it from being
 * replaced.
 *
 * jobq's own writes either bypass the executor or run as the table owner.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/rel.h"

#include "cache/extension_members.h"
#include "hooks/write_guard.h"

/*
 * Raise 42501 unless the user is a superuser. A direct insert most likely comes from restoring a
 * dump, so it gets a different hint.
 */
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

/* Body of the write guard trigger. Raises 42501 unless the user is a superuser. */
void
write_guard_check(const TriggerData *trigger)
{
	require_superuser(RelationGetRelid(trigger->tg_relation),
					  TRIGGER_FIRED_BY_INSERT(trigger->tg_event));
}

/*
 * Perform the trigger's check up front for a COPY into a jobq table. Most roles lack INSERT
 * privilege, so their restore would otherwise fail with a generic permission error before the
 * trigger could give a useful hint.
 */
void
write_guard_check_copy(Oid relid)
{
	if (extension_has_member(RelationRelationId, relid))
		require_superuser(relid, true);
}
