/*-------------------------------------------------------------------------
 *
 * command_queue.c
 *		Creates and drops the queues that run SQL commands.
 *
 * A command queue's owner is the role that its commands run as. The queue also has a handler row
 * without a function, so whatever stops or unconfirms a handler applies to commands too.
 *
 * Many migrations unschedule a command and declare it again. So its queue stays for an hour, during
 * which its role gets back the settings, grants and history. Keeping it for longer would revive
 * forgotten grants, and let generated names use up jobq.max_queues.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "admin/queues.h"
#include "base/args.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "base/names.h"
#include "cache/spi.h"
#include "commands/command_queue.h"
#include "shmem/executor_slots.h"

/*
 * Selects the queues that have no command to run: that of an unscheduled command, and a one-off
 * queue that has lost its role. The latter stays for as long as it has jobs to look at.
 */
#define UNUSED_QUEUES_SQL                                                                   \
	" FROM jobq_internal.queue q LEFT JOIN jobq_internal.handler h ON h.queue_id = q.id"    \
	" WHERE (q.commands = 's' AND h.queue_id IS NULL OR q.commands = 'o'"                   \
	" AND NOT (h.confirmed AND EXISTS (SELECT FROM pg_roles WHERE rolname = h.role::text))" \
	" AND NOT EXISTS (SELECT FROM jobq_internal.job_command c WHERE c.queue_id = q.id))"

static void
specify(QueueSettings *settings, QueueSettingId id, Datum value)
{
	settings->value[id] = value;
	settings->isnull[id] = false;
}

/* Drop the queue that has been unused for longest, to make room. Returns false if there is none. */
static bool
drop_oldest_unused(const text *new_name)
{
	TimestampTz next = DT_NOEND;
	ListCell *lc;

	foreach (lc, command_queue_list_unused(DT_NOEND, &next))
		if (!text_equals(lfirst(lc), new_name) && command_queue_drop_if_unused(lfirst(lc)) &&
			queue_find(lfirst(lc)) == NULL)
			return true;
	return false;
}

/*
 * Create a queue for the current user's commands. cron is their schedule, or NULL for one-off
 * commands. The caller must have called xact_call_begin() and locked the name, and must add the
 * handler row.
 *
 * Errors: 22023 for an invalid name; 53400 if commands would use too many queue slots.
 */
QueueInfo *
command_queue_create(text *name, const CronExpr *cron)
{
	Interval quarter = {.day = 90};
	Interval one_day = {.day = 1};
	bool is_frequent = cron && cron->kind == CRON_EVERY && cron->interval_secs < SECS_PER_MINUTE;
	QueueSettings settings = {0};
	QueueInfo *queue;

	(void) queue_settings_check_name(name, "name");
	memset(settings.isnull, true, sizeof(settings.isnull));
	specify(&settings, SETTING_MAX_ATTEMPTS, Int32GetDatum(1));
	specify(&settings, SETTING_ON_CRASH, CStringGetTextDatum("fail"));
	specify(&settings, SETTING_KEEP_COMPLETED,
			IntervalPGetDatum(is_frequent ? &one_day : &quarter));
	if (cron)
		specify(&settings, SETTING_KEEP_DEAD, IntervalPGetDatum(&quarter));
	queue =
		queue_create_for_commands(name, &settings, cron ? COMMANDS_SCHEDULED : COMMANDS_ONE_OFF);
	/* The new queue has its slot by now, so concurrent calls count each other. */
	if ((queue->slot == NULL || 4 * command_slot_count_queues() >= 3 * jobq_max_queues) &&
		!drop_oldest_unused(name))
		ereport(
			ERROR,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("jobq.max_queues (%d) is too low for another command queue", jobq_max_queues),
			 errdetail("Each scheduled command has its own queue, and commands must use less "
					   "than three quarters of the server's queues."),
			 errhint("Increase jobq.max_queues and restart the server.")));
	return queue;
}

/* Does the queue, which may be NULL, run this kind of command as exactly the current user? */
bool
command_queue_is_mine(QueueInfo *queue, QueueCommands kind)
{
	return queue && queue->commands == kind && role_ref_oid(queue->owner) == GetUserId();
}

/*
 * Return the names of the unused queues that are due to be dropped at "now", oldest first, as
 * texts. Lowers *next to the time when the next queue is due.
 */
List *
command_queue_list_unused(TimestampTz now, TimestampTz *next)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, coalesce((SELECT max(r.at) + interval '1 hour'"
			   " FROM jobq_internal.schedule_run r WHERE q.commands = 's'"
			   " AND r.schedule = substr(q.name, length('" JOBQ_COMMAND_QUEUE_PREFIX "') + 1)"
			   " AND r.outcome = 'unscheduled'), '-infinity')" UNUSED_QUEUES_SQL " ORDER BY 2",
		.expected = SPI_OK_SELECT};
	List *names = NIL;
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&query, NULL, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		if (spi_int64(i, 2) <= now)
			names = lappend(names, cstring_to_text(spi_text(i, 1)));
		else
			*next = min_int64(*next, spi_int64(i, 2));
	}
	spi_end(&scope);
	return names;
}

/*
 * Drop a queue with its history if it has no command to run, without checking privileges.
 * Returns false if it can't be dropped yet, because a command is still running. Locks the name.
 */
bool
command_queue_drop_if_unused(const text *name)
{
	static SpiStatement drop = {
		.sql = "SELECT jobq.drop_queue($1, true) WHERE EXISTS (SELECT" UNUSED_QUEUES_SQL
			   " AND q.name = $1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	Datum value = PointerGetDatum(name);
	QueueInfo *queue;

	queue_lock_name_and_grants(name);
	queue = queue_find(name);
	if (queue && executor_slot_count_for_queue(MyDatabaseId, queue->id) > 0)
		return false;
	(void) spi_run_standalone(&drop, &value, NULL);
	return true;
}
