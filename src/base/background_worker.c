/*-------------------------------------------------------------------------
 *
 * background_worker.c
 *		Startup and connection code shared by jobq's background workers.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "utils/guc.h"

#include "base/background_worker.h"
#include "base/compat.h"

static Oid saved_userid = InvalidOid; /* user to restore after running as another role */
static int saved_sec_context;

/*
 * Fill in the fields common to all our background workers. kind is "launcher", "scheduler",
 * "executor" or "command". Workers start only after recovery has finished, so a standby runs none
 * until it is promoted.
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
 * Start a background worker for a database, passing main_arg to its main function. The postmaster
 * signals us when the worker starts and when it exits. Returns false if no worker slot is free.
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

/* Override settings for the life of the process. The new values also survive RESET. */
static void
override_settings(const BackgroundWorkerSetting *settings, int n)
{
	for (int i = 0; i < n; i++)
		if (GetConfigOption(settings[i].name, true, false) != NULL)
			SetConfigOption(settings[i].name, settings[i].value, PGC_SUSET, PGC_S_OVERRIDE);
}

/*
 * Connect a background worker to its database as a role, or as the bootstrap superuser if that is
 * InvalidOid. Then apply the given settings, overriding ALTER ROLE and ALTER DATABASE. Settings
 * unknown to this server version are skipped. Raises 55P03 if we wait longer than
 * STARTUP_LOCK_TIMEOUT for a catalog lock.
 */
void
background_worker_connect(Oid role, const BackgroundWorkerSetting *settings, int n)
{
	Oid db_oid;

	memcpy(&db_oid, MyBgworkerEntry->bgw_extra, sizeof(db_oid));
	BackgroundWorkerUnblockSignals();
	/* We can't use SetConfigOption() yet, because it requires a current user. */
	(void) set_config_option_ext("lock_timeout", STARTUP_LOCK_TIMEOUT, PGC_SUSET, PGC_S_SESSION,
								 BOOTSTRAP_SUPERUSERID, GUC_ACTION_SET, true, 0, false);
	BackgroundWorkerInitializeConnectionByOid(db_oid, role, BYPASS_LOGIN_CHECK_COMPAT);
	SetConfigOption("lock_timeout", NULL, PGC_SUSET, PGC_S_SESSION);
	/* The notices that we save for a job must not be converted. */
	SetConfigOption("client_encoding", GetDatabaseEncodingName(), PGC_USERSET, PGC_S_OVERRIDE);
	override_settings(settings, n);
}

/* Reload the configuration if we have received SIGHUP. Must be called outside a transaction. */
void
background_worker_reload_config(void)
{
	Assert(!IsTransactionState());

	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
}

/* Start a read-write READ COMMITTED transaction, ignoring the default_transaction_* settings. */
void
background_worker_begin_xact(void)
{
	Assert(!IsTransactionState());

	StartTransactionCommand();
	XactIsoLevel = XACT_READ_COMMITTED;
	XactReadOnly = XactDeferrable = false;
}

/*
 * Switch to the given role for the rest of the transaction, and prevent any further role changes.
 * We set the session user too, because application functions and row-level security policies may
 * check it.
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
 * Restore the original user after background_worker_set_role(). A no-op if that was never called.
 *
 * commit.c calls this at the end of every transaction. By then, deferred triggers have fired as the
 * handler's role, but PostgreSQL has yet to restore session_authorization and role, which it cannot
 * do under our security context. Restoring those settings can make the handler's role the current
 * user again, so a process that keeps running must call this a second time after the transaction.
 */
void
background_worker_reset_role(void)
{
	if (OidIsValid(saved_userid))
		SetUserIdAndSecContext(saved_userid, saved_sec_context);
}
