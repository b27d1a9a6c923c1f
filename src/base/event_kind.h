/* event_kind.h: event types and their names */
#ifndef JOBQ_EVENT_KIND_H
#define JOBQ_EVENT_KIND_H

#include "utils/array.h"

typedef enum EventKind
{
	EVENT_WAITING,
	EVENT_ACTIVE,
	EVENT_SUSPENDED,
	EVENT_COMPLETED,
	EVENT_FAILED,
	EVENT_RETRYING,
	EVENT_DEAD,
	EVENT_CANCELLED,
	EVENT_EXPIRED,
	EVENT_DELETED,
	EVENT_GROUP_BLOCKED,
	EVENT_GROUP_UNBLOCKED,
	NUM_QUEUE_EVENTS, /* only the events above can be enabled per queue */
	EVENT_DEAD_ALERT = NUM_QUEUE_EVENTS,
	EVENT_LOST,
	NUM_EVENTS
} EventKind;

extern const char *const event_names[NUM_EVENTS];

extern uint32 event_mask_from_names(ArrayType *names);

#endif
