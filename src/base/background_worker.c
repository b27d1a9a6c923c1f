/*-------------------------------------------------------------------------
 *
 * background_worker.c
 *		What the background workers of jobq have in common: how they start and connect.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "utils/guc.h"

#include "base/background_worker.h"

static Oid saved_userid =
	InvalidOid; /* while the process runs with the privileges of another role */
static int saved_sec_context;

/*
 * Fills in the fields that are the same for all background workers. kind is launcher, scheduler or
 * executor. They start when the server accepts writes, so on a standby after its promotion.
 */
void
background_worker_init(BackgroundWorker *worker, const char *kind)
{
	memset(worker, 0, sizeof(*worker));
	worker->bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker->bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker->bgw_restart_time = BGW_NEVER_RESTART;
	strlcpy(worker->bgw_library_name, "jobq", sizeof(worker->bgw_library_name));
	snprintf(worker->bgw_function_name, sizeof(worker->bgw_function_name), "jobq_%s_main", kind);
	snprintf(worker->bgw_name, sizeof(worker->bgw_name), "jobq %s", kind);
	snprintf(worker->bgw_type, sizeof(worker->bgw_type), "jobq %s", kind);
}

/*
 * Starts a background worker for a database. Its main function gets number as argument. The
 * postmaster signals the current process when the worker has started and when it has ended. Returns
 * false if no worker slot is free.
 */
bool
background_worker_start(const char *kind, Oid db_oid, int main_arg, BackgroundWorkerHandle **handle)
{
	BackgroundWorker worker;

	background_worker_init(&worker, kind);
	snprintf(worker.bgw_name, sizeof(worker.bgw_name), "jobq %s for database %u", kind, db_oid);
	worker.bgw_main_arg = Int32GetDatum(main_arg);
	worker.bgw_notify_pid = MyProcPid;
	memcpy(worker.bgw_extra, &db_oid, sizeof(db_oid));
	return RegisterDynamicBackgroundWorker(&worker, handle);
}

/* Applies settings for the life of the process. RESET returns to these values. */
static void
override_settings(const BackgroundWorkerSetting *settings, int n)
{
	for (int i = 0; i < n; i++)
		if (GetConfigOption(settings[i].name, true, false) != NULL)
			SetConfigOption(settings[i].name, settings[i].value, PGC_SUSET, PGC_S_OVERRIDE);
}

/*
 * Connects a background worker to its database, and applies the settings, which ALTER ROLE or ALTER
 * DATABASE may have changed. Skips settings that this server version does not have.
 * Raises 55P03 if a catalog stays locked for STARTUP_LOCK_TIMEOUT.
 */
void
background_worker_connect(const BackgroundWorkerSetting *settings, int n)
{
	Oid db_oid;

	memcpy(&db_oid, MyBgworkerEntry->bgw_extra, sizeof(db_oid));
	BackgroundWorkerUnblockSignals();
	/* SetConfigOption() would ask for the current user, and there is none yet. */
	(void) set_config_option_ext("lock_timeout", STARTUP_LOCK_TIMEOUT, PGC_SUSET, PGC_S_SESSION,
								 BOOTSTRAP_SUPERUSERID, GUC_ACTION_SET, true, 0, false);
	BackgroundWorkerInitializeConnectionByOid(db_oid, InvalidOid, 0);
	SetConfigOption("lock_timeout", NULL, PGC_SUSET, PGC_S_SESSION);
	override_settings(settings, n);
}

/* Reads the configuration files again if SIGHUP has arrived. Call it outside of a transaction. */
void
background_worker_reload_config(void)
{
	Assert(!IsTransactionState());

	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
}

/* Starts a transaction for jobq's own work, whatever the settings say about new transactions. */
void
background_worker_begin_xact(void)
{
	Assert(!IsTransactionState());

	StartTransactionCommand();
	XactIsoLevel = XACT_READ_COMMITTED;
	XactReadOnly = XactDeferrable = false;
}

/*
 * Runs the rest of the transaction with the privileges of a role. The role is also the session
 * user, because functions and row security policies of applications look at it. Nothing in the
 * transaction can change to another role.
 */
void
background_worker_set_role(Oid role)
{
	GetUserIdAndSecContext(&saved_userid, &saved_sec_context);
	(void) set_config_option("session_authorization", GetUserNameFromId(role, false), PGC_USERSET,
							 PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	SetUserIdAndSecContext(role, saved_sec_context | SECURITY_LOCAL_USERID_CHANGE);
}

/*
 * Restores the original user of the process, if it has become another role.
 *
 * commit.c calls this function at the end of each transaction. Deferred triggers have then run with
 * the privileges of the role. The server has not yet restored session_authorization and role, and
 * must not do so in a security context. But that can make the other role the current user again. So
 * a process that continues calls this function a second time after the transaction.
 */
void
background_worker_reset_role(void)
{
	if (OidIsValid(saved_userid))
		SetUserIdAndSecContext(saved_userid, saved_sec_context);
}
