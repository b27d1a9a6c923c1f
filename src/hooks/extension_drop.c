/*-------------------------------------------------------------------------
 *
 * extension_drop.c
 *		Cancels running SQL commands when DROP EXTENSION jobq commits.
 *
 * Unlike a handler, a command holds no lock on the extension. It would otherwise keep committing,
 * with no job left to cancel.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "commands/extension.h"
#include "miscadmin.h"

#include "hooks/extension_drop.h"
#include "shmem/command_slots.h"

static Oid dropped_oid = InvalidOid;

/* Called before any extension is dropped. */
void
extension_drop_record(Oid extension)
{
	if (!OidIsValid(dropped_oid) && extension == get_extension_oid("jobq", true))
		dropped_oid = extension;
}

void
extension_drop_at_xact_event(XactEvent event)
{
	if (!OidIsValid(dropped_oid))
		return;
	/* The drop may have been rolled back to a savepoint. */
	if (event == XACT_EVENT_PRE_COMMIT && get_extension_oid("jobq", true) != dropped_oid)
		return;
	if (event == XACT_EVENT_COMMIT)
		command_slot_cancel_all(MyDatabaseId);
	dropped_oid = InvalidOid;
}
