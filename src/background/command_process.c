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
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/guc.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"

#include "api/delivery.h"
#include "api/finish.h"
#include "background/executor_job.h"
#include "background/handler_run.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/cron.h"
#include "base/debug.h"
#include "base/role_session.h"
#include "base/subtransaction.h"
#include "commands/command_declaration.h"
#include "commands/command_run.h"
#include "jobs/job_command.h"
#include "jobs/run_log.h"
#include "shmem/executor_slots.h"
#include "store/store_entry_scan.h"
#include "store/store_job.h"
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
	char *timezone;     /* its schedule's, or NULL */
	bool hit_transaction_timeout;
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

static NullableDatum
get_headers(const ExecutorJob *job)
{
	return (NullableDatum) {job->values[DELIVERY_HEADERS], job->nulls[DELIVERY_HEADERS]};
}

/*
 * Read the max_attempts that was given for the job. If new_payload isn't NULL, the job runs with
 * that, so store it in place of its own. Requires xact_call_begin().
 */
static void
sync_job_row(CommandJob *run, Jsonb *new_payload)
{
	Datum *payload = &run->job->values[DELIVERY_PAYLOAD];
	bool differs = new_payload && !datum_image_eq(*payload, JsonbPGetDatum(new_payload), false, -1);
	StoreTable *table = differs ? store_open(TABLE_JOB) : store_open_read(TABLE_JOB);
	Snapshot snapshot = store_get_snapshot();

	store_ensure_read_slot(table);
	if (store_job_fetch(table, snapshot, run->job->job_id, NULL, table->read_slot))
	{
		run->max_attempts = slot_int32_or_zero(table->read_slot, Anum_job_max_attempts);
		if (differs)
			store_job_replace_payload(table, table->read_slot, JsonbPGetDatum(new_payload));
	}
	if (differs)
		*payload = JsonbPGetDatum(new_payload);
	store_release_snapshot(snapshot);
	store_close(table);
}

/*
 * Find the command for a job that we have just claimed, and record that it is the one to run.
 * Leaves run->command empty if another role supplied the job.
 */
static void
load_command(CommandJob *run, QueueInfo *queue)
{
	int64 job_id = run->job->job_id;
	CommandDeclaration declaration = {0};
	bool found;

	if (queue->commands == COMMANDS_ONE_OFF)
		found = store_command_find(job_id, &declaration.command);
	else
		found = command_declaration_read(queue, &declaration) && job_id >= declaration.first_job;
	if (!found || role_ref_oid(declaration.command.role) != GetAuthenticatedUserId())
		return;
	run->command = declaration.command;
	run->command.nwarnings = 0; /* those were an earlier attempt's */
	run->timezone = declaration.timezone;
	xact_call_begin(executor.db);
	sync_job_row(run, job_command_is_scheduled_run(queue, get_headers(run->job))
						  ? declaration.payload
						  : NULL);
	if (queue->commands == COMMANDS_SCHEDULED || declaration.command.nwarnings > 0)
		job_command_save(queue, job_id, &run->command);
	xact_call_end(false);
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

			/* The claim may have reloaded the handler, so check it again. */
			run->job->skipped =
				handler == NULL || !handler->confirmed || role_ref_oid(handler->role) != role;
			if (is_our_role && !run->job->skipped)
				load_command(run, queue);
		}
	}
	executor_commit_xact();
	MemoryContextSwitchTo(executor.batch_context);
	return run->job != NULL;
}

/* Error context callback. It also sees a FATAL error, which we cannot catch. */
static void
name_job_in_log(void *arg)
{
	CommandJob *run = arg;

	run->hit_transaction_timeout = geterrcode() == ERRCODE_TRANSACTION_TIMEOUT_COMPAT;
	errcontext("%s", run->label);
}

/* Return when a scheduled command was due, or else enqueued, with its schedule's UTC offset. */
static char *
format_scheduled_at(const CommandJob *run)
{
	NullableDatum headers = get_headers(run->job);
	JsonbValue *header =
		headers.isnull ? NULL
					   : getKeyJsonValueFromContainer(&DatumGetJsonbP(headers.value)->root,
													  "scheduled_at", strlen("scheduled_at"), NULL);
	Datum time = run->job->values[DELIVERY_ENQUEUED_AT];
	pg_time_t unix_time;
	int seconds_west;

	if (header && header->type == jbvString)
		time = DirectFunctionCall3(
			timestamptz_in,
			CStringGetDatum(pnstrdup(header->val.string.val, header->val.string.len)),
			ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
	unix_time = timestamptz_to_time_t(DatumGetTimestampTz(time));
	seconds_west = -pg_localtime(&unix_time, cron_lookup_timezone(run->timezone))->tm_gmtoff;
	return JsonEncodeDateTime(NULL, time, TIMESTAMPTZOID, &seconds_west);
}

/* Set up the session as if the role had logged in, with the command's own settings. */
static void
start_session(const CommandJob *run)
{
	background_worker_begin_xact();
	/* As a client's startup options, these outrank the role's settings and survive RESET. */
	SetConfigOption("application_name", run->label, PGC_USERSET, PGC_S_CLIENT);
	SetConfigOption("search_path", run->command.search_path, PGC_USERSET, PGC_S_CLIENT);
	SetConfigOption("jobq.job_id", psprintf(INT64_FORMAT, run->job->job_id), PGC_USERSET,
					PGC_S_CLIENT);
	if (run->timezone)
		SetConfigOption("jobq.scheduled_at", format_scheduled_at(run), PGC_USERSET, PGC_S_CLIENT);
	/* log_line_prefix shows neither the user nor the database of a background worker. */
	if (logs_connections_compat() || log_statement != LOGSTMT_NONE)
		ereport(LOG, (errmsg("jobq command started: job=" INT64_FORMAT " user=%s database=%s",
							 run->job->job_id, GetUserNameFromId(GetUserId(), false),
							 get_database_name(MyDatabaseId)),
					  errhidecontext(true)));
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
				 errmsg("the job's command has since been unscheduled or given to another role"),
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
	PortalErrorCleanup(); /* a loop that commits has left its cursor pinned */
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
	if (error->hint == NULL && (error->sqlerrcode == ERRCODE_INVALID_TRANSACTION_TERMINATION ||
								error->sqlerrcode == ERRCODE_ACTIVE_SQL_TRANSACTION))
		error->hint = "To run a statement outside a transaction, put COMMIT before and after it.";
	remove_label(error, run->label);
	executor_fail_or_release(job, handler_run_format_error(error, interrupt, job->time_limit));
}

/* If transaction_timeout is ending the process, record that rather than an unexplained exit. */
static void
record_transaction_timeout(int code, Datum arg)
{
	CommandJob *run = (CommandJob *) DatumGetPointer(arg);
	ErrorData error = {.sqlerrcode = ERRCODE_TRANSACTION_TIMEOUT_COMPAT,
					   .message = "a transaction ran for longer than transaction_timeout",
					   .hint =
						   "Raise the limit with SET transaction_timeout at the command's start."};

	if (!run->hit_transaction_timeout)
		return;
	run_log_stop();
	AbortOutOfAnyTransaction();
	record_failure(run, &error, command_run_end());
}

/* Run the job and record its outcome. An error goes to the server log, as a session's would. */
static void
run_job(CommandJob *run)
{
	ErrorContextCallback context = {.callback = name_job_in_log, .arg = run};
	ErrorData *volatile error = NULL;
	bool has_committed;

	error_context_stack = &context;
	before_shmem_exit(record_transaction_timeout, PointerGetDatum(run));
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
	run->hit_transaction_timeout = false;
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
	static CommandJob run; /* an exit callback may read it after an error has unwound the stack */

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
