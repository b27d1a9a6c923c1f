/*-------------------------------------------------------------------------
 *
 * guc.c
 *		The jobq.* settings. Their descriptions also appear in doc/reference/sql/settings.md.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <limits.h>

#include "utils/guc.h"

#include "base/guc.h"

bool jobq_enabled = true;
bool jobq_test = false;
int jobq_max_databases = 256;
int jobq_max_queues = 1536;
int jobq_max_cursors = 4096;
int jobq_max_workers = 2048;
bool jobq_async_dequeue = true;
int jobq_rescan_interval = 60;
int jobq_commit_timeout = 10000;
bool jobq_session_liveness = false;
int jobq_scheduler_idle_timeout = 10;
int jobq_event_buffer = 4096;
int jobq_max_executors = 4;
int jobq_max_commands = -1;
int jobq_executor_idle_timeout = 10;
int jobq_stop_timeout = 3000;
int jobq_preempt_after = 10000;
#ifdef JOBQ_DEBUG
char *jobq_debug_point = NULL;
int jobq_debug_clock = 0;
#endif

/* Only SQL reads these. */
static char *command_job_id;
static char *command_scheduled_at;

#ifdef JOBQ_DEBUG
/* Define the GUCs that exist only in debug builds. */
static void
define_debug_gucs(void)
{
	DefineCustomStringVariable(
		"jobq.debug_point",
		"Comma-separated list of debug points at which this session waits for "
		"an advisory lock.",
		NULL, &jobq_debug_point, "", PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.debug_clock", "Offset added to jobq's clock, for testing.", NULL,
							&jobq_debug_clock, 0, INT_MIN, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL,
							NULL, NULL);
}
#endif

/* Define the GUCs for in-database handlers and SQL commands. */
static void
define_executor_gucs(void)
{
	DefineCustomIntVariable(
		"jobq.max_executors",
		"Maximum number of processes running in-database handlers, across all databases.",
		"Each counts against max_worker_processes. 0 disables in-database handlers.",
		&jobq_max_executors, 4, 0, 1024, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_commands", "Maximum number of SQL commands running, across all databases.",
		"Each counts against max_worker_processes, and two of those slots are always left for a "
		"scheduler and an in-database handler. Commands from enqueue_sql() get at most half of "
		"the limit, rounded up. 0 disables commands, and -1 means half of max_worker_processes.",
		&jobq_max_commands, -1, -1, 1024, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("jobq.job_id", "In a SQL command, the ID of its job.", NULL,
							   &command_job_id, "", PGC_USERSET, GUC_DISALLOW_IN_FILE, NULL, NULL,
							   NULL);
	DefineCustomStringVariable(
		"jobq.scheduled_at", "In a scheduled SQL command, when the run was due.",
		"It has the schedule's UTC offset, so casting it to date gives the schedule's date.",
		&command_scheduled_at, "", PGC_USERSET, GUC_DISALLOW_IN_FILE, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.executor_idle_timeout", "Idle time after which an in-database handler process exits.",
		NULL, &jobq_executor_idle_timeout, 10, 1, 86400, PGC_SIGHUP, GUC_UNIT_S, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.stop_timeout", "Shutdown grace period for in-database handlers and commands.",
		"Applies when the process is terminated or the server stops. A handler that takes "
		"longer is interrupted, and its job is requeued without using an attempt.",
		&jobq_stop_timeout, 3000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.preempt_after",
		"Run time after which an in-database handler can be preempted for a starved queue.",
		"The interrupted job is requeued without using an attempt, freeing its executor for a "
		"queue that has none. 0 disables preemption.",
		&jobq_preempt_after, 10000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
}

/* Define our GUCs. Called once, when the library is preloaded at server start. */
void
guc_init(void)
{
	DefineCustomBoolVariable(
		"jobq.enabled", "Allows jobs to be dequeued and jobq's background processes to run.",
		"When off, dequeue() and wait() raise an error, and outbox jobs stay in their source "
		"databases. Turn it off before first starting a physical copy of a server that must not "
		"run the original's jobs.",
		&jobq_enabled, true, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.test", "Enables the testing functions.",
		"In a test database, test_clock() can move the clock, test_reset() can delete all jobs, "
		"and clones run jobs without adopt(). Set it with ALTER DATABASE, or server-wide in "
		"development. Never set it in production or for a single session.",
		&jobq_test, false, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.max_databases", "Maximum number of databases that can use jobq.",
							"Additional databases get error 53400.", &jobq_max_databases, 256, 1,
							4096, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_queues",
		"Maximum number of queues tracked in shared memory, across all databases.",
		"Additional queues work with restrictions: views count table rows, waiting workers "
		"notice jobs up to a second late, in-database handlers do not run, and dequeue() raises "
		"53400 if the queue has a rate limit. The last eighth is reserved for databases with "
		"up to 8 queues.",
		&jobq_max_queues, 1536, 1, 1000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_cursors", "Maximum number of cached dequeue positions, across all databases.",
		"A queue needs one per priority for each category of work in use, such as new, requeued "
		"or grouped jobs. Without one, dequeue() scans that priority's index from the start. A "
		"queue always leaves at least as many free as it uses.",
		&jobq_max_cursors, 4096, 16, 4000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_workers", "Maximum number of worker reports stored, across all databases.",
		"Additional workers run normally, but appear in the workers view only while they hold "
		"jobs. A role always leaves at least as many entries free as it uses.",
		&jobq_max_workers, 2048, 0, 100000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.event_buffer", "Number of recent events retained, across all databases.",
		"Each event uses about 1,400 bytes of shared memory.", &jobq_event_buffer, 4096, 64,
		4000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.async_dequeue", "Commits dequeues and heartbeats without waiting for a disk flush.",
		"Applies to transactions that only dequeue first attempts, extend leases or report "
		"progress. A server crash can undo such a transaction, making its jobs ready again.",
		&jobq_async_dequeue, true, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.rescan_interval",
		"Minimum interval between scans for ready jobs that dequeue has missed.",
		"0 disables the scans.", &jobq_rescan_interval, 60, 0, 86400, PGC_SIGHUP, GUC_UNIT_S, NULL,
		NULL, NULL);
	DefineCustomIntVariable(
		"jobq.commit_timeout",
		"Maximum time COMMIT waits for other commits on the same groups or dependencies.",
		"On timeout, the transaction rolls back with error 55P03. 0 disables the limit. "
		"lock_timeout always applies to COMMIT, but statement_timeout never does.",
		&jobq_commit_timeout, 10000, 0, INT_MAX, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.session_liveness",
		"Lets other workers take over this session's groups when it disconnects.",
		"Use it only on dedicated connections, never behind a connection pooler.",
		&jobq_session_liveness, false, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.scheduler_idle_timeout",
							"Idle time after which a database's scheduler process exits.",
							"It restarts automatically when needed.", &jobq_scheduler_idle_timeout,
							10, 1, 86400, PGC_SIGHUP, GUC_UNIT_S, NULL, NULL, NULL);
	define_executor_gucs();
#ifdef JOBQ_DEBUG
	define_debug_gucs();
#endif
	MarkGUCPrefixReserved("jobq");
}
