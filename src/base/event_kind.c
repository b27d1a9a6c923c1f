/*-------------------------------------------------------------------------
 *
 * event_kind.c
 *		Event types and their names.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "lib/stringinfo.h"
#include "utils/builtins.h"

#include "base/args.h"
#include "base/event_kind.h"

const char *const event_names[NUM_EVENTS] = {
	[EVENT_WAITING] = "waiting",
	[EVENT_ACTIVE] = "active",
	[EVENT_SUSPENDED] = "suspended",
	[EVENT_COMPLETED] = "completed",
	[EVENT_FAILED] = "failed",
	[EVENT_RETRYING] = "retrying",
	[EVENT_DEAD] = "dead",
	[EVENT_CANCELLED] = "cancelled",
	[EVENT_EXPIRED] = "expired",
	[EVENT_DELETED] = "deleted",
	[EVENT_GROUP_BLOCKED] = "group_blocked",
	[EVENT_GROUP_UNBLOCKED] = "group_unblocked",
	[EVENT_DEAD_ALERT] = "dead_alert",
	[EVENT_LOST] = "lost",
};

/*
 * Convert an array of event names to a bitmask. "all" selects every event that can be enabled on a
 * queue. Raises 22023 for an unrecognized name, or 22004 for a NULL.
 */
uint32
event_mask_from_names(ArrayType *names)
{
	int n;
	char **strings = text_array_to_cstrings(names, "events", &n);
	uint32 mask = 0;

	for (int i = 0; i < n; i++)
	{
		StringInfoData valid_names;
		char *name = strings[i];
		int kind = 0;

		if (strcmp(name, "all") == 0)
		{
			mask |= (1u << NUM_QUEUE_EVENTS) - 1;
			continue;
		}
		while (kind < NUM_QUEUE_EVENTS && strcmp(event_names[kind], name) != 0)
			kind++;
		if (kind < NUM_QUEUE_EVENTS)
		{
			mask |= 1u << kind;
			continue;
		}
		initStringInfo(&valid_names);
		for (kind = 0; kind < NUM_QUEUE_EVENTS; kind++)
			appendStringInfo(&valid_names, "%s, ", event_names[kind]);
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("unrecognized event type \"%s\"", name),
						errhint("Valid event types are %sand all.", valid_names.data)));
	}
	return mask;
}
