/*-------------------------------------------------------------------------
 *
 * problem_kinds.c
 *		The kinds of problem: their severity and order, and what is shown to users who can't read
 *		the queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "monitoring/problem_kinds.h"
#include "monitoring/reason.h"

const char *const problem_severity_names[] = {"critical", "warning", "notice"};

#define GROUP_RETRYING_SUMMARY "A group is waiting for a failing job."
#define NO_HANDLER_SUMMARY "Workers have no handler for some jobs."
#define NO_TRANSACTION_SUMMARY "Workers cannot begin some jobs' transactions."

/* All problem kinds, most severe first. If a kind is listed twice, see Reason.is_escalated. */
const ProblemKind problem_kinds[] = {
	{"lost_jobs", SEVERITY_CRITICAL, false, "Jobs were lost."},
	{"damage", SEVERITY_CRITICAL, false, NULL},
	{"disabled", SEVERITY_CRITICAL, false, NULL},
	{"not_adopted", SEVERITY_CRITICAL, false, NULL},
	{"stalled_commit", SEVERITY_CRITICAL, false, NULL},
	{"handlers_stopped", SEVERITY_CRITICAL, true, NULL},
	{"no_executor", SEVERITY_CRITICAL, true, NULL},
	{"unconfirmed_handler", SEVERITY_CRITICAL, true, NULL},
	{"unusable_handler", SEVERITY_CRITICAL, false, NULL},
	{"outbox_stalled", SEVERITY_CRITICAL, true, NULL},
	{"outbox_incomplete", SEVERITY_CRITICAL, false, NULL},
	{"outbox_refused", SEVERITY_CRITICAL, true, NULL},
	{"read_only", SEVERITY_CRITICAL, true, NULL},
	{"locked_jobs", SEVERITY_CRITICAL, false, NULL},
	{"silent_worker", SEVERITY_CRITICAL, false, NULL},
	{"no_worker", SEVERITY_CRITICAL, true, NULL},
	{"no_handler", SEVERITY_CRITICAL, true, NO_HANDLER_SUMMARY},
	{"no_transaction", SEVERITY_CRITICAL, true, NO_TRANSACTION_SUMMARY},
	{"group_blocked", SEVERITY_CRITICAL, true, "A group is blocked by a dead job."},
	{"group_retrying", SEVERITY_CRITICAL, true, GROUP_RETRYING_SUMMARY},
	{"broken_schedule", SEVERITY_CRITICAL, false, "A schedule's next run time cannot be computed."},
	{"unusable_schedule", SEVERITY_CRITICAL, false, "A schedule cannot enqueue its jobs."},
	{"outbox_incomplete", SEVERITY_WARNING, false, NULL},
	{"hung_job", SEVERITY_WARNING, false, "A job appears to be hung."},
	{"long_command", SEVERITY_WARNING, false, "A command has run so long that runs are skipped."},
	{"max_commands", SEVERITY_WARNING, true, NULL},
	{"backlog", SEVERITY_WARNING, true, "Jobs have been waiting for a long time."},
	{"dead_schedule", SEVERITY_WARNING, false, "A scheduled job failed permanently or expired."},
	{"dead_jobs", SEVERITY_WARNING, false, "Jobs have failed permanently."},
	{"group_retrying", SEVERITY_WARNING, true, GROUP_RETRYING_SUMMARY},
	{"retrying_jobs", SEVERITY_WARNING, false, NULL},
	{"failed_schedule", SEVERITY_WARNING, false, "A schedule's last run failed."},
	{"late_schedule", SEVERITY_WARNING, false, "A schedule is overdue."},
	{"missed_schedule", SEVERITY_WARNING, false, "A schedule has missed a run."},
	{"command_warning", SEVERITY_WARNING, false, "A command raised a warning."},
	{"stuck_jobs", SEVERITY_WARNING, true,
	 "Jobs are waiting for a dependency that will not complete."},
	{"dependency_cycle", SEVERITY_WARNING, true, "Jobs have a circular dependency."},
	{"open_batch", SEVERITY_WARNING, true, "A batch was left open."},
	{"full_inbox", SEVERITY_WARNING, false, "A job has no room for more signals."},
	{"lost_leases", SEVERITY_WARNING, false, NULL},
	{"dead_rows", SEVERITY_WARNING, false, NULL},
	{"max_queues", SEVERITY_WARNING, false, NULL},
	{"no_handler", SEVERITY_NOTICE, true, NO_HANDLER_SUMMARY},
	{"no_transaction", SEVERITY_NOTICE, true, NO_TRANSACTION_SUMMARY},
	{"partial_handler", SEVERITY_NOTICE, true, "Only some workers have a handler for some jobs."},
	{"pending_update", SEVERITY_NOTICE, false, NULL},
	{"standby", SEVERITY_NOTICE, false, NULL},
	{"queue_paused", SEVERITY_NOTICE, true, NULL},
	{"group_paused", SEVERITY_NOTICE, true, "A group is paused."},
	{"paused_schedule", SEVERITY_NOTICE, false, "A schedule is paused."},
	{"cool_down", SEVERITY_NOTICE, true, NULL},
	{"group_cool_down", SEVERITY_NOTICE, true, "A group is cooling down."},
	{"rate_limit", SEVERITY_NOTICE, true, NULL},
	{"concurrency", SEVERITY_NOTICE, true, NULL},
	{"handler_concurrency", SEVERITY_NOTICE, true, NULL},
	{"skipped_schedule", SEVERITY_NOTICE, false, "A schedule skipped its last run."},
	{"overdue_history", SEVERITY_NOTICE, false, NULL},
	{"bloated_index", SEVERITY_NOTICE, false, NULL},
};

/* Return the index of a problem's kind in problem_kinds[]. */
static int
get_problem_rank(const Reason *problem)
{
	int rank = -1;

	for (int i = 0; i < lengthof(problem_kinds); i++)
		if (strcmp(problem_kinds[i].name, problem->kind) == 0 &&
			(rank < 0 || !problem->is_escalated))
			rank = i;
	if (rank < 0)
		elog(ERROR, "problem \"%s\" has no severity", problem->kind);
	return rank;
}

/* If the user can't read a problem's queue, hide its details, keeping only counts and times. */
static void
redact_problem(Reason *problem)
{
	const char *summary = problem_kinds[problem->rank].summary;

	if (summary == NULL ||
		privileges_held(queue_find(cstring_to_text(problem->queue)), PRIVILEGES_TO_READ))
		return;
	*problem = (Reason) {
		.kind = problem->kind,
		.rank = problem->rank,
		.queue = problem->queue,
		.njobs = problem->njobs,
		.nwaiting = problem->nwaiting,
		.since = problem->since,
		.more_jobs = problem->more_jobs,
		.more_waiting = problem->more_waiting,
		.began_earlier = problem->began_earlier,
		.summary = summary,
		.message = psprintf("%s To see the details, you need the read privilege on queue \"%s\".",
							summary, problem->queue)};
}

/* qsort comparator: most severe problems first, then oldest first. */
static int
compare_problems(const void *a, const void *b)
{
	const Reason *x = a;
	const Reason *y = b;
	int result = x->rank - y->rank;

	if (result == 0)
		result = (x->since > y->since) - (x->since < y->since);
	if (result == 0 && x->queue && y->queue)
		result = strcmp(x->queue, y->queue);
	return result != 0 || x->key == NULL || y->key == NULL ? result : strcmp(x->key, y->key);
}

/* Does the problem explain why the queue with this backlog is behind? */
static bool
causes_backlog(const Reason *problem, const Reason *backlog)
{
	return (strcmp(problem->kind, "no_handler") == 0 ||
			strcmp(problem->kind, "no_transaction") == 0 ||
			strcmp(problem->kind, "partial_handler") == 0) &&
		   strcmp(problem->queue, backlog->queue) == 0;
}

/*
 * In a sorted list, move the causes of each backlog ahead of it. They remain notices, so that a
 * rolling deploy fires no alert.
 */
static void
move_causes_before_backlogs(ReasonList *list)
{
	Reason *end = list->reasons + list->count;

	for (Reason *backlog = list->reasons; backlog < end; backlog++)
	{
		if (strcmp(backlog->kind, "backlog") != 0)
			continue;
		for (Reason *later = backlog + 1; later < end; later++)
			if (causes_backlog(later, backlog))
			{
				Reason cause = *later;

				memmove(backlog + 1, backlog, (later - backlog) * sizeof(Reason));
				*backlog++ = cause;
			}
	}
}

/* Sort the problems, and redact details that the current user isn't allowed to see. */
void
sort_problems(ReasonList *list)
{
	for (int i = 0; i < list->count; i++)
	{
		list->reasons[i].rank = get_problem_rank(&list->reasons[i]);
		redact_problem(&list->reasons[i]);
	}
	if (list->count <= 1)
		return;
	qsort(list->reasons, list->count, sizeof(Reason), compare_problems);
	move_causes_before_backlogs(list);
}
