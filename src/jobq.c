/*-------------------------------------------------------------------------
 *
 * jobq.c
 *		What happens when the server loads the library.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "background/launcher.h"
#include "base/guc.h"
#include "cache/installation.h"
#include "hooks/commit.h"
#include "hooks/utility.h"
#include "hooks/write_guard.h"
#include "shmem/shmem.h"
#include "transaction/xact.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(jobq_register_database);
PG_FUNCTION_INFO_V1(jobq_settings_changed);
PG_FUNCTION_INFO_V1(jobq_write_guard);

void _PG_init(void);

/*
 * Called when the server loads the library. Does nothing if this is not at server start. pg_upgrade
 * loads the library without preloading it, so this must not raise an error. check_call_allowed() does it
 * later.
 */
void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		return;
	guc_init();
	shmem_init();
	installation_init();
	commit_hooks_init();
	utility_hooks_init();
	if (!IsBinaryUpgrade)
		launcher_register();
}

/*
 * Called by the last statement of the extension script. From the commit on, the server knows that
 * this database needs a scheduler.
 */
Datum
jobq_register_database(PG_FUNCTION_ARGS)
{
	(void) check_call_allowed("register_database", CALL_WRITES);
	(void) installation_lock_creation(true); /* no scheduler frees the slot before the commit */
	xact_register_database(installation_extension_oid(false));
	PG_RETURN_VOID();
}

/* Trigger function of the tables with settings: makes every session read them again. */
Datum
jobq_settings_changed(PG_FUNCTION_ARGS)
{
	if (installation_extension_oid(true) != InvalidOid)
		installation_invalidate_settings();
	PG_RETURN_POINTER(NULL);
}

/* Trigger function of every table: raises 42501 unless the user is a superuser. */
Datum
jobq_write_guard(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo))
		write_guard_check((TriggerData *) fcinfo->context);
	PG_RETURN_POINTER(NULL);
}
