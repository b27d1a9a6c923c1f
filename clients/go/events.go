package jobq

// EventName identifies a kind of [Event].
type EventName string

// The events that a queue can publish. Enable them with [Events].
const (
	EventWaiting        EventName = "waiting"
	EventActive         EventName = "active"
	EventSuspended      EventName = "suspended"
	EventCompleted      EventName = "completed"
	EventFailed         EventName = "failed"
	EventRetrying       EventName = "retrying"
	EventDead           EventName = "dead"
	EventCancelled      EventName = "cancelled"
	EventExpired        EventName = "expired"
	EventDeleted        EventName = "deleted"
	EventGroupBlocked   EventName = "group_blocked"
	EventGroupUnblocked EventName = "group_unblocked"
)

// These events are published regardless of the [Events] setting.
const (
	// The number of dead jobs has reached the queue's alert_dead threshold.
	EventDeadAlert EventName = "dead_alert"
	// The subscription may have missed events.
	EventLost EventName = "lost"
)

// AllEvents enables every event when you pass it to [Events].
const AllEvents EventName = "all"

// queueEvents lists what AllEvents stands for.
var queueEvents = []EventName{
	EventWaiting, EventActive, EventSuspended, EventCompleted, EventFailed, EventRetrying,
	EventDead, EventCancelled, EventExpired, EventDeleted, EventGroupBlocked, EventGroupUnblocked,
}
