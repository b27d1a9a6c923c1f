/*-------------------------------------------------------------------------
 *
 * guc.c
 *		The settings jobq.*. The table in doc/api.md is made from their descriptions.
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
int jobq_max_queues = 1024;
int jobq_max_cursors = 4096;
int jobq_max_workers = 2048;
bool jobq_async_dequeue = true;
int jobq_rescan_interval = 60;
int jobq_commit_timeout = 10000;
bool jobq_session_liveness = false;
int jobq_scheduler_idle_timeout = 10;
int jobq_event_buffer = 4096;
int jobq_max_executors = 4;
int jobq_executor_idle_timeout = 10;
int jobq_stop_timeout = 3000;
int jobq_preempt_after = 10000;
#ifdef JOBQ_DEBUG
char *jobq_debug_point = NULL;
int jobq_debug_clock = 0;
#endif

#ifdef JOBQ_DEBUG
/* Defines the settings that only a debug build has. */
static void
debug_settings(void)
{
	DefineCustomStringVariable("jobq.debug_point",
							   "Names of debug points, separated by commas, at which this session "
							   "waits for an advisory lock.",
							   NULL, &jobq_debug_point, "", PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.debug_clock", "How far the clock of jobq is ahead of the server's clock.", NULL,
		&jobq_debug_clock, 0, INT_MIN, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
}
#endif

/* Defines all settings. Called once, when the server loads the library at its start. */
void
guc_init(void)
{
	DefineCustomBoolVariable(
		"jobq.enabled", "Allows workers to take jobs, and the background workers to run.",
		"If it is off, the server refuses dequeue() and wait(), and jobs of other databases "
		"wait there. Turn it off before the first start of a physical copy of a server that "
		"must not run the jobs of the original.",
		&jobq_enabled, true, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.test", "Marks databases as tests, in which the functions for tests work.",
		"There, test_clock() can move the time, test_reset() can delete all jobs, and clones "
		"run jobs without adopt(). Set it with ALTER DATABASE, or for a whole server for "
		"development. Never set it in production, or for a single session.",
		&jobq_test, false, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.max_databases",
							"Number of databases of this server that can have the extension.",
							"In further databases, jobq raises 53400.", &jobq_max_databases, 256, 1,
							4096, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_queues",
		"Number of queues, over all databases, with counters and claim cursors in shared memory.",
		"Further queues work, but more slowly: the views count their jobs in the tables, "
		"waiting workers find new or due jobs up to a second late, handlers do not run, and "
		"dequeue() raises 53400 if there is a rate limit. The last eighth of this number is "
		"kept for databases with up to 8 queues.",
		&jobq_max_queues, 1024, 1, 1000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_cursors", "Number of claim cursors, over all databases.",
		"Each queue needs one for each lane and priority in use. Without a cursor, a dequeue() "
		"of this priority scans its index from the beginning. A queue leaves at least as many "
		"cursors free as it has.",
		&jobq_max_cursors, 4096, 16, 4000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.max_workers", "Number of workers, over all databases, whose reports are kept.",
		"Further workers work, but the view workers shows them only while they have jobs. A "
		"role leaves at least as many places free as it has.",
		&jobq_max_workers, 2048, 0, 100000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.event_buffer",
							"Number of events, over all databases, that are kept for late readers.",
							"Each takes about 1,400 bytes of shared memory.", &jobq_event_buffer,
							4096, 64, 4000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.async_dequeue",
		"Lets a transaction that only takes jobs or extends leases commit "
		"without waiting for the disk.",
		"This applies if it only takes jobs for their first attempt, extends leases or stores "
		"progress. If the server fails, it can undo such a transaction. Its jobs are then ready "
		"again.",
		&jobq_async_dequeue, true, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.rescan_interval",
							"Shortest time between two scans for lost tickets.",
							"0 turns the scans off.", &jobq_rescan_interval, 60, 0, 86400,
							PGC_SIGHUP, GUC_UNIT_S, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.commit_timeout",
		"Longest time that a COMMIT waits for other commits with the same "
		"groups or dependencies.",
		"Then it fails with 55P03, and the transaction is rolled back. 0 means no limit. "
		"lock_timeout always applies, and statement_timeout never applies to COMMIT.",
		&jobq_commit_timeout, 10000, 0, INT_MAX, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"jobq.session_liveness",
		"Lets other workers take over the groups of this session when it ends.",
		"Use it only for workers with their own connection, never behind a pooler.",
		&jobq_session_liveness, false, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.scheduler_idle_timeout",
							"Time without work after which the scheduler of a database exits.",
							"It starts again when there is work.", &jobq_scheduler_idle_timeout, 10,
							1, 86400, PGC_SIGHUP, GUC_UNIT_S, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.max_executors",
							"Number of processes, over all databases, that run handlers.",
							"Each uses one of max_worker_processes. With 0, no handler runs.",
							&jobq_max_executors, 4, 0, 1024, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("jobq.executor_idle_timeout",
							"Time without a job after which a process that runs handlers exits.",
							NULL, &jobq_executor_idle_timeout, 10, 1, 86400, PGC_SIGHUP, GUC_UNIT_S,
							NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.stop_timeout", "Time that a handler has to finish when its process must end.",
		"This applies when the process is terminated or the server stops. Then jobq interrupts "
		"the handler. Its job is ready again, and no attempt is counted.",
		&jobq_stop_timeout, 3000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"jobq.preempt_after",
		"Time after which a handler can be interrupted for a queue that gets no executor.",
		"Its job is ready again, and no attempt is counted. 0 means never.", &jobq_preempt_after,
		10000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
#ifdef JOBQ_DEBUG
	debug_settings();
#endif
	MarkGUCPrefixReserved("jobq");
}
