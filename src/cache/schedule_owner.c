/*-------------------------------------------------------------------------
 *
 * schedule_owner.c
 *		Check a schedule owner's privileges, for the scheduler and problems().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/acl.h"

#include "cache/privileges.h"
#include "cache/schedule_owner.h"

/* Raise an error if a schedule's owner can no longer enqueue jobs to the schedule's queue. */
void
schedule_check_owner(const char *owner, int32 queue_id)
{
	Oid role = get_role_oid(owner, true);
	QueueInfo *queue = queue_by_id(queue_id);

	if (!OidIsValid(role))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the role that created the schedule no longer exists"),
						errhint("Recreate the schedule with jobq.%s().",
								queue && queue->commands ? "schedule_sql" : "schedule")));
	if (queue == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the schedule's queue no longer exists")));
	if ((privileges_for_role(queue, role) & PRIVILEGES_TO_SCHEDULE) == 0)
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("schedule owner \"%s\" does not have permission to enqueue to "
							   "queue \"%s\"",
							   owner, queue->name),
						errhint("Grant the role the \"enqueue\" privilege with jobq.grant_queue(), "
								"or recreate the schedule as another role with jobq.schedule().")));
}
