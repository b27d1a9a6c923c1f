/*-------------------------------------------------------------------------
 *
 * view_guard.c
 *		Names the function to call when a statement writes a view of jobq.
 *
 * The server would advise an INSTEAD OF trigger. Such a trigger could not give better advice to
 * most roles, because they lack the privilege to write the view, with which they could also lock
 * the tables below it. So this file refuses the statement as soon as it is parsed. That is also
 * before the server passes a write to a simple view on to its table.
 *
 * src/router/generate.sql copies these errors for the views of a router.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "parser/analyze.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"

#include "base/compat.h"
#include "cache/extension_members.h"
#include "hooks/view_guard.h"

/* What to call instead of each command. */
typedef struct Advice
{
	const char *views[2];
	const char *for_insert;
	const char *for_update;
	const char *for_delete;
} Advice;

static const Advice advice[] = {
	{{"biggest_groups", "groups"},
	 "jobq.enqueue() with a group_key",
	 "jobq.alter_group(), jobq.pause_group(), jobq.resume_group() or jobq.unblock_group()",
	 "jobq.delete_jobs() for the jobs of the group"},
	{{"dead_letters"},
	 "jobq.fail() with retry => false",
	 "jobq.redrive() or jobq.alter_job()",
	 "jobq.delete_jobs() or jobq.purge_queue()"},
	{{"dependencies"},
	 "jobq.enqueue() with after",
	 "jobq.run_now() for the job that waits",
	 "jobq.run_now() for the job that waits"},
	{{"grants"},
	 "jobq.grant_queue()",
	 "jobq.grant_queue() or jobq.revoke_queue()",
	 "jobq.revoke_queue()"},
	{{"handlers"}, "jobq.set_handler()", "jobq.set_handler()", "jobq.drop_handler()"},
	{{"jobs"},
	 "jobq.enqueue()",
	 "jobq.alter_job(), jobq.run_now() or jobq.cancel()",
	 "jobq.delete_jobs(), jobq.cancel() or jobq.purge_queue()"},
	{{"queues", "status"},
	 "jobq.create_queue()",
	 "jobq.alter_queue(), jobq.pause_queue(), jobq.resume_queue() or jobq.rename_queue()",
	 "jobq.drop_queue()"},
	{{"schedule_runs"},
	 "jobq.run_schedule()",
	 "jobq.run_schedule() for a new run",
	 "jobq.unschedule() to remove the schedule with its runs"},
	{{"schedules"},
	 "jobq.schedule()",
	 "jobq.schedule(), jobq.pause_schedule() or jobq.resume_schedule()",
	 "jobq.unschedule()"},
	{{"signals"},
	 "jobq.signal()",
	 "jobq.signal()",
	 "jobq.delete_jobs() to remove the job with its signals"},
	{{"steps"},
	 "jobq.step()",
	 "jobq.step() with on_conflict => 'replace'",
	 "jobq.redrive() with keep_steps => false"},
	{{"workers"},
	 "jobq.report_worker()",
	 "jobq.drain_worker() or jobq.undrain_worker()",
	 "jobq.end_leases()"},
};

static post_parse_analyze_hook_type next_hook = NULL;

static const char *
function_for(const char *view, CmdType command)
{
	for (const Advice *a = advice; a < advice + lengthof(advice); a++)
		if (strcmp(a->views[0], view) == 0 || (a->views[1] && strcmp(a->views[1], view) == 0))
			return command == CMD_INSERT   ? a->for_insert
				   : command == CMD_DELETE ? a->for_delete
										   : a->for_update;
	return "the functions of jobq";
}

/* Raises 55000, as the server would, if the relation that a command writes is a view of jobq. */
void
view_guard_check(Oid relid, CmdType command)
{
	if (get_rel_relkind(relid) == RELKIND_VIEW && extension_has_member(RelationRelationId, relid))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("view %s is read-only", relation_full_name(relid)),
						errhint("Call %s.", function_for(get_rel_name(relid), command))));
}

static void
check_query(const Query *query)
{
	ListCell *lc;

	if (query->resultRelation > 0)
	{
		const RangeTblEntry *target = rt_fetch(query->resultRelation, query->rtable);

		if (target->relkind == RELKIND_VIEW)
			view_guard_check(target->relid, query->commandType);
	}
	foreach (lc, query->cteList)
		check_query(castNode(Query, lfirst_node(CommonTableExpr, lc)->ctequery));
}

static void
post_parse_analyze(ParseState *state, Query *query, JumbleStateCompat *jumble)
{
	check_query(query);
	if (next_hook)
		next_hook(state, query, jumble);
}

/* Installs the hook for parsed statements. Called once, from _PG_init. */
void
view_guard_init(void)
{
	next_hook = post_parse_analyze_hook;
	post_parse_analyze_hook = post_parse_analyze;
}
