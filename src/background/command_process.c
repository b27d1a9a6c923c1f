/*-------------------------------------------------------------------------
 *
 * command_process.c
 *		Background worker that runs one SQL command and exits.
 *
 * The process connects as the command's role, so it never has privileges that COMMIT or RESET could
 * restore. It claims and finishes its job through the same C code as an unprivileged session. The
 * role in shared memory is only a hint: we run a command only if the tables say that it belongs to
 * the role that we connected as.
 *
 * If a process can't connect as the role, the launcher starts one as a superuser instead. That
 * process fails a job with the reason, and runs nothing.
 *
 * The lease lasts as long as the job's timeout and ends when the process exits, so we need no
 * heartbeats. The watchdog in handler_run.c handles timeouts, cancellation and shutdown.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"

#include "api/delivery.h"
#include "api/finish.h"
#include "background/executor_job.h"
#include "background/handler_run.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/debug.h"
#include "base/role_session.h"
#include "base/subtransaction.h"
#include "commands/command_run.h"
#include "jobs/job_command.h"
#include "jobs/run_log.h"
#include "shmem/executor_slots.h"
#include "store/store_entry_scan.h"
#include "transaction/xact.h"

/* By default, a deadlock or serialization failure in one of the first attempts is retried. */
#define MAX_CONFLICT_RETRIES 3

/* The job that this process has claimed. */
typedef struct CommandJob
{
	ExecutorJob *job;
	JobCommand command;
	int32 max_attempts; /* as given for this job or its schedule, or 0 */
	char *label;        /* names the job in the server log and in pg_stat_activity */
	ErrorData *refusal; /* why the job must fail without running, or NULL */
} CommandJob;

static bool slot_attached = false;

static void
command_exit(int code, Datum arg)
{
	ExecutorSlot *slot = &jobq_executors[executor.slot];

	if (!slot_attached)
		return;
	slot_attached = false;
	if (slot->busy_since == 0)
	{
		QueueSlot *queue = shmem_queue_find(MyDatabaseId, executor.db->ext_oid, slot->queue_id);

		if (queue)
			command_slot_retry_later(queue, false);
	}
	executor_detach();
}

static bool
check_role(void *role)
{
	role_session_check_login(*(Oid *) role);
	return true;
}

/* Return the max_attempts that was given for a job, or 0. */
static int32
read_max_attempts(int64 job_id)
{
	StoreTable *table = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_get_snapshot();
	int32 max_attempts = 0;

	store_ensure_read_slot(table);
	if (store_job_fetch(table, snapshot, job_id, NULL, table->read_slot))
		max_attempts = slot_int32_or_zero(table->read_slot, Anum_job_max_attempts);
	store_release_snapshot(snapshot);
	store_close(table);
	return max_attempts;
}

/*
 * Find the command for a job that we have just claimed, and record that it is the one to run.
 * Returns false if another role supplied the job.
 */
static bool
load_command(CommandJob *run, QueueInfo *queue, const HandlerInfo *handler)
{
	int64 job_id = run->job->job_id;

	if (queue->commands == COMMANDS_ONE_OFF)
	{
		if (!store_command_find(job_id, &run->command) ||
			role_ref_oid(run->command.role) != GetAuthenticatedUserId())
			return false;
		if (run->command.nwarnings == 0)
			return true;
		run->command.nwarnings = 0; /* those were an earlier attempt's */
	}
	else if (handler->command == NULL || job_id < handler->first_job)
		return false;
	else
		run->command = (JobCommand) {.sql = pstrdup(handler->command),
									 .role = role_ref_make(GetAuthenticatedUserId()),
									 .defined_by = pstrdup(handler->defined_by),
									 .search_path = pstrdup(handler->search_path)};
	xact_call_begin(executor.db);
	job_command_save(queue, job_id, &run->command);
	xact_call_end(false);
	return true;
}

/*
 * Claim one of the queue's jobs, and commit. Returns false if there is none that we can run or must
 * fail. That includes a read-only database, which is not the job's fault.
 */
static bool
claim_command(CommandJob *run)
{
	QueueInfo *queue;

	if (executor_begin_xact("claim a job") != INSTALLATION_LOCKED)
		return false;
	(void) check_call_allowed("executor", CALL_CLAIMS);
	queue = queue_by_id(jobq_executors[executor.slot].queue_id);
	if (executor_may_serve(queue) && queue->commands && !role_session_database_is_read_only())
	{
		Oid role = role_ref_oid(handler_get_nth(queue, 0)->role);
		bool is_our_role = role == GetAuthenticatedUserId();

		MemoryContextSwitchTo(executor.batch_context);
		if (!is_our_role)
			run->refusal = subtransaction_try(check_role, &role);
		executor.may_have_leases = true;
		if ((is_our_role || run->refusal) && executor_claim(queue, 1, &run->job) > 0)
		{
			const HandlerInfo *handler = handler_find(queue, NULL);

			run->max_attempts = read_max_attempts(run->job->job_id);
			/* The claim may have reloaded the handler, so check it again. */
			run->job->skipped =
				handler == NULL || !handler->confirmed || role_ref_oid(handler->role) != role;
			if (is_our_role && !run->job->skipped && !load_command(run, queue, handler))
				run->command.sql = NULL;
		}
	}
	executor_commit_xact();
	MemoryContextSwitchTo(executor.batch_context);
	return run->job != NULL;
}

static void
name_job_in_log(void *label)
{
	errcontext("%s", (char *) label);
}

/* Set up the session as if the role had logged in, with the command's own settings. */
static void
start_session(const CommandJob *run)
{
	background_worker_begin_xact();
	/* As a client's startup options, these outrank the role's settings and survive RESET. */
	SetConfigOption("application_name", run->label, PGC_USERSET, PGC_S_CLIENT);
	SetConfigOption("search_path", run->command.search_path, PGC_USERSET, PGC_S_CLIENT);
	/* We are our own client, and must receive every warning. */
	if (client_min_messages > WARNING)
		SetConfigOption("client_min_messages", "warning", PGC_USERSET, PGC_S_CLIENT);
	process_session_preload_libraries();
	CommitTransactionCommand();
	MemoryContextSwitchTo(executor.batch_context);
}

/* Run the command, and complete its job in the command's last transaction. */
static void
run_and_complete(const CommandJob *run)
{
	ExecutorJob *job = run->job;
	TimestampTz started_at;
	Jsonb *result;

	if (run->refusal)
		ReThrowError(run->refusal);
	if (run->command.sql == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("the job was enqueued before its command was defined by this role"),
				 errhint("Start a new job with jobq.run_schedule() or jobq.enqueue_sql().")));
	start_session(run);
	DEBUG_POINT("command-claimed");
	started_at = clock_now();
	run_log_begin(job->job_id, job->token, true);
	handler_run_begin(job->time_limit.usecs);
	result = command_run(run->command.sql, job->values[DELIVERY_PAYLOAD]);
	PushActiveSnapshot(GetTransactionSnapshot());
	AfterTriggerFireDeferred();
	handler_run_check_interrupt();
	DEBUG_POINT("command-ran");
	job->recording_outcome = true;
	XactReadOnly = false;
	xact_call_begin(check_call_allowed("complete", CALL_WRITES));
	executor_save_log(job);
	finish_handler_run(job->job_id, job->token, result, started_at);
	xact_call_end(false);
	PopActiveSnapshot();
	DEBUG_POINT("command-completed");
	command_run_commit();
}

/* Remove the line that name_job_in_log() has added, which the job's own error doesn't need. */
static void
remove_label(ErrorData *error, const char *label)
{
	char *newline = error->context ? strrchr(error->context, '\n') : NULL;

	if (newline && strcmp(newline + 1, label) == 0)
		*newline = '\0';
	else if (error->context && strcmp(error->context, label) == 0)
		error->context = NULL;
}

/*
 * Record that the run has failed or was interrupted. If it has left nothing behind, and isn't
 * limited to one attempt, an interruption costs no attempt. Nor does a conflict with another
 * transaction, unless the job has its own max_attempts.
 */
static void
record_failure(const CommandJob *run, ErrorData *error, bool has_committed)
{
	ExecutorJob *job = run->job;
	HandlerInterrupt interrupt = handler_run_end();
	bool may_repeat = !has_committed && run->max_attempts != 1;
	bool disk_full = job->recording_outcome && error->sqlerrcode == ERRCODE_DISK_FULL;

	if (interrupt == HANDLER_NOT_INTERRUPTED && handler_run_is_shutdown_error(error))
		interrupt = HANDLER_STOPPED;
	handler_run_reset_session();
	MemoryContextSwitchTo(executor.batch_context);
	if (disk_full)
		executor_disk_full_backoff();
	if (may_repeat && (disk_full || interrupt == HANDLER_STOPPED || interrupt == HANDLER_CANCELLED))
	{
		executor_fail_or_release(job, NULL);
		return;
	}
	job->failure_is_free = !has_committed && run->max_attempts == 0 &&
						   DatumGetInt32(job->values[DELIVERY_ATTEMPT]) <= MAX_CONFLICT_RETRIES &&
						   (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED ||
							error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE);
	if (error->sqlerrcode == ERRCODE_INVALID_TRANSACTION_TERMINATION && error->hint == NULL)
		error->hint =
			"To commit, a CALL or DO must be the command's only statement, apart from SET.";
	remove_label(error, run->label);
	executor_fail_or_release(job, handler_run_format_error(error, interrupt, job->time_limit));
}

/* Run the job and record its outcome. An error goes to the server log, as a session's would. */
static void
run_job(CommandJob *run)
{
	ErrorContextCallback context = {.callback = name_job_in_log, .arg = run->label};
	ErrorData *volatile error = NULL;
	bool has_committed;

	error_context_stack = &context;
	PG_TRY();
	{
		run_and_complete(run);
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		run_log_stop();
		EmitErrorReport();
		MemoryContextSwitchTo(executor.batch_context);
		error = CopyErrorData();
		FlushErrorState();
		AbortOutOfAnyTransaction();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	error_context_stack = NULL;
	has_committed = command_run_end();
	if (error)
		record_failure(run, error, has_committed);
	else
		(void) handler_run_end();
	run_log_clear();
}

/* Main entry point for a command's process. arg is the index of its slot. */
void
jobq_command_main(Datum arg)
{
	/* With ALTER ROLE ... SET role, the command would run as a role that never supplied it. */
	static const BackgroundWorkerSetting fixed[] = {{"role", "none"}};
	CommandJob run = {0};

	executor.slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	before_shmem_exit(command_exit, (Datum) 0);
	handler_run_init(&jobq_executors[executor.slot]);
	background_worker_connect(jobq_executors[executor.slot].role, fixed, lengthof(fixed));
	handler_run_set_watchdog(true);
	slot_attached = executor_attach();
	if (slot_attached && !handler_run_should_exit() && claim_command(&run))
	{
		run.label = psprintf("jobq job " INT64_FORMAT, run.job->job_id);
		command_slot_mark_claimed(executor.slot);
		executor_extend_lease(run.job);
		if (run.job->skipped || run.job->needs_lease_recheck || handler_run_should_exit())
			executor_fail_or_release(run.job, NULL);
		else
			run_job(&run);
	}
	executor.may_have_leases = false;
	proc_exit(0);
}
