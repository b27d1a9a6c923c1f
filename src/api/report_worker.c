/*-------------------------------------------------------------------------
 *
 * report_worker.c
 *		jobq.report_worker(): a worker says that it is alive, and which queues it serves.
 *
 * The report is only for monitoring. It is kept in shared memory, so the call writes no row,
 * and a rollback does not undo it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "api/queue_set.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "base/utf8.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "shmem/queue_versions.h"
#include "shmem/worker_reports.h"

PG_FUNCTION_INFO_V1(jobq_report_worker);

#define MAX_QUEUE_NAMES 10000
#define MAX_SLOTS_PER_NAME 100000 /* of one name; so their sum is an int */

/* The arguments of report_worker(). */
enum
{
	REPORT_ARG_WORKER,
	REPORT_ARG_QUEUES,
	REPORT_ARG_SLOTS,
	REPORT_ARG_LIBRARY,
	REPORT_ARG_VERSION,
	REPORT_ARG_UPTIME,
	REPORT_ARG_STOPPED
};

/* Copies a text argument, and cuts it to fit. Null becomes empty. */
static void
copy_label(FunctionCallInfo fcinfo, int argno, char *label, int size)
{
	char *value = PG_ARGISNULL(argno) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(argno));

	strlcpy(label, value, utf8_clip(value, strlen(value), size - 1) + 1);
}

/* Adds a queue to the report, unless it has that queue already or is full. */
static void
add_queue(WorkerReport *report, const QueueInfo *queue, int32 slots)
{
	for (int i = 0; i < report->nqueues; i++)
		if (report->queues[i].id == queue->id)
			return;
	if (report->nqueues == MAX_QUEUES_PER_REPORT)
		return;
	report->queues[report->nqueues].id = queue->id;
	report->queues[report->nqueues++].slots = slots;
}

/* Adds the queues that a name or pattern stands for, as far as the user may take their jobs. */
static void
add_matching_queues(WorkerReport *report, text *name, int32 slots)
{
	QueueInfo *queue;
	QueueSet set;

	if (queue_name_is_pattern(name))
	{
		queue_set_from_name(&set, name);
		set.exact_names = false;
		queue_set_resolve(&set);
		for (int i = 0; i < set.nqueues; i++)
			add_queue(report, set.queues[i], slots);
	}
	else if ((queue = queue_find(name)) != NULL && privileges_held(queue, PRIVILEGE_CONSUME))
		add_queue(report, queue, slots);
}

/* Reads the arguments queues and slots. Raises 22004 or 22023 if they are not valid. */
static void
read_queue_args(FunctionCallInfo fcinfo, WorkerReport *report)
{
	Datum *slots = NULL;
	bool *slot_nulls = NULL;
	char **names;
	int nslots = 0;
	int n;

	arg_not_null(fcinfo, REPORT_ARG_QUEUES, "queues");
	names = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P(REPORT_ARG_QUEUES), "queues", &n);
	if (!PG_ARGISNULL(REPORT_ARG_SLOTS))
		deconstruct_array(PG_GETARG_ARRAYTYPE_P(REPORT_ARG_SLOTS), INT4OID, sizeof(int32), true,
						  TYPALIGN_INT, &slots, &slot_nulls, &nslots);
	if (n > MAX_QUEUE_NAMES)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("queues must not have more than %d names", MAX_QUEUE_NAMES)));
	if (!PG_ARGISNULL(REPORT_ARG_SLOTS) && nslots != n)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("queues has %d elements but slots has %d", n, nslots)));
	for (int i = 0; i < n; i++)
	{
		int32 queue_slots = nslots > 0 ? DatumGetInt32(slots[i]) : 0;

		CHECK_FOR_INTERRUPTS();
		if (nslots > 0 && (slot_nulls[i] || queue_slots < 1))
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("each element of slots must be at least 1")));
		report->slots += Min(queue_slots, MAX_SLOTS_PER_NAME);
		add_matching_queues(report, cstring_to_text(names[i]),
							Min(queue_slots, MAX_SLOTS_PER_NAME));
	}
}

/*
 * report_worker(worker, queues, slots, library, version, uptime, stopped): notes that a worker is
 * alive, or with stopped that it has ended. Leaves out the queues that do not exist, or whose jobs
 * the user may not take. Returns true if the view workers shows the worker now.
 *
 * Errors: 22004, 22023 bad argument; 25006.
 */
Datum
jobq_report_worker(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("report_worker", CALL_WRITES);
	WorkerReport report = {.db_oid = MyDatabaseId, .ext_oid = db->ext_oid, .role = GetUserId()};
	int64 uptime = arg_interval(fcinfo, REPORT_ARG_UPTIME, "uptime", -1, 0, JOBQ_MAX_DELAY_USECS);

	arg_not_null(fcinfo, REPORT_ARG_WORKER, "worker");
	arg_not_null(fcinfo, REPORT_ARG_STOPPED, "stopped");
	text_to_cstring_buffer(arg_text(fcinfo, REPORT_ARG_WORKER, "worker", JOBQ_MAX_NAME),
						   report.name, sizeof(report.name));
	copy_label(fcinfo, REPORT_ARG_LIBRARY, report.library, sizeof(report.library));
	copy_label(fcinfo, REPORT_ARG_VERSION, report.version, sizeof(report.version));
	read_queue_args(fcinfo, &report);
	if (PG_GETARG_BOOL(REPORT_ARG_STOPPED))
		report.nqueues = 0;
	report.last_heartbeat_at = clock_now();
	report.started_at = uptime < 0 ? DT_NOBEGIN : GetCurrentTimestamp() - uptime;
	for (int i = 0; i < report.nqueues && report.version[0] != '\0'; i++)
	{
		const QueueInfo *queue = queue_by_id(report.queues[i].id);

		if (queue && queue->slot)
			queue_versions_record(queue->slot, report.version, report.last_heartbeat_at, uptime,
								  queue->predates_restart);
	}
	PG_RETURN_BOOL(worker_report_store(&report));
}
