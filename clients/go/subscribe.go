package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"jobq/internal/chans"
	"jobq/internal/errtext"
)

// Event is a queue event from [Subscribe]. Fields that do not apply to the event are zero.
type Event struct {
	// The event's position in the stream. Later events have higher positions.
	Position int64
	// When the change was committed.
	At time.Time
	// The kind of event.
	Event EventName
	// The queue name.
	Queue string
	// The job name, truncated to 120 bytes.
	Name string
	// The error of a "failed", "retrying" or "dead" event, truncated to 192 bytes.
	Error string
	// The job ID.
	JobID int64 `json:"job_id"`
	// The job's attempt count.
	Attempt int
	// The maximum number of attempts, including the first.
	MaxAttempts int `json:"max_attempts"`
	// The job's group key, truncated to 127 bytes.
	GroupKey string `json:"group_key"`
	// The time until the job can start, or until a suspended job's wait times out.
	Delay time.Duration
	// How long the attempt ran.
	Duration time.Duration
	// For a "lost" event, an upper bound on the number of missed events, if known. For a
	// "dead_alert" event, the number of dead jobs.
	Count int64
	// The job's result, for a "completed" event. If it was dropped, Result is nil.
	Result json.RawMessage
	// A *ResultDroppedError if the job has completed but its result could not be stored, or nil.
	ResultDropped error `json:"result_dropped,omitempty"`
}

// Subscription is a stream of queue events from [Subscribe].
//
// Use it from one goroutine at a time. It holds no resources between calls, so you do not need to
// close it.
type Subscription struct {
	db          DB
	queue       string
	eventFilter map[EventName]bool // nil matches all events
	position    int64              // position of the last event fetched
	unread      []Event
	nextPollAt  time.Time // when the next query is due
}

// Subscribe subscribes to a queue's events, starting now.
//
// Enable them first with the [Events] option. The call fails if the queue publishes no events, or
// not the ones you ask for. Omit events to receive everything that the queue publishes. Pass a pool
// as db.
//
// Subscriptions work behind a pooler and wait out any outage, but events are not durable. If a
// restart or a slow reader causes a gap, you receive [EventLost] regardless of your filter.
func Subscribe(
	ctx context.Context, db DB, queue string, events ...EventName,
) (*Subscription, error) {
	if err := checkEventsEnabled(ctx, db, queue, events); err != nil {
		return nil, err
	}
	s := &Subscription{db: db, queue: queue}
	if len(events) > 0 {
		s.eventFilter = map[EventName]bool{EventLost: true}
		for _, event := range events {
			s.eventFilter[event] = true
		}
	}
	// Skip to the end of the stream. Reading from position 0 returns a "lost" row first, so even a
	// queue with no events gives us a position from which the server can detect later gaps.
	const maxEvents = 100000
	for rows := maxEvents; rows >= maxEvents; {
		err := db.QueryRow(ctx, `SELECT coalesce(max(position), $1::text::bigint), count(*)
			FROM jobq.events($1::text::bigint, $2, $3::text::int)`,
			fmt.Sprint(s.position), queue, fmt.Sprint(maxEvents)).Scan(&s.position, &rows)
		if err != nil {
			return nil, errtext.WithHint(err)
		}
	}
	return s, nil
}

// checkEventsEnabled returns an error if the queue does not publish the requested events.
func checkEventsEnabled(ctx context.Context, db DB, queue string, events []EventName) error {
	var setting string
	var alerts bool
	err := db.QueryRow(ctx, `SELECT coalesce(array_to_string(events, ' '), ''),
		alert_dead IS NOT NULL FROM jobq.queues WHERE queue = $1`, queue).Scan(&setting, &alerts)
	if errors.Is(err, sql.ErrNoRows) {
		return queueNotFoundError(queue)
	} else if err != nil {
		return errtext.WithHint(err)
	}
	notEnabledError := func(what, remedy string) error {
		return fmt.Errorf("jobq: queue %q does not report %s: its owner can enable reporting with "+
			"CreateQueue(ctx, db, %q, %s)",
			queue, what, queue, remedy)
	}
	configured := strings.Fields(setting)
	if len(events)+len(configured) == 0 && !alerts {
		return notEnabledError("any events", "Events(AllEvents)")
	}
	var missing []string
	for _, event := range events {
		switch {
		case event == EventLost || event == EventDeadAlert && alerts:
		case event == EventDeadAlert:
			return notEnabledError(string(event), `Setting("alert_dead", 1)`)
		case !slices.Contains(queueEvents, event):
			return fmt.Errorf("jobq: unknown event %q. Valid values: %s, dead_alert",
				event, joinStrings(queueEvents, ", "))
		case !slices.Contains(configured, string(event)) &&
			!slices.Contains(configured, string(AllEvents)):
			missing = append(missing, string(event))
		}
	}
	if missing != nil {
		all := strings.Join(append(configured, missing...), `", "`)
		return notEnabledError(strings.Join(missing, ", "), `Events("`+all+`")`)
	}
	return nil
}

// Next waits for the next event, polling ten times a second. It returns an error if ctx is
// cancelled, the queue is dropped or the pool is closed, but keeps retrying while the server is
// unreachable. You can call it again to resume from the same position.
func (s *Subscription) Next(ctx context.Context) (Event, error) {
	for ctx.Err() == nil {
		for len(s.unread) > 0 {
			event := s.unread[0]
			if s.unread = s.unread[1:]; s.eventFilter == nil || s.eventFilter[event.Event] {
				return event, nil
			}
		}
		if chans.Wait(ctx.Done(), time.Until(s.nextPollAt), nil) {
			break
		}
		if err := s.read(ctx); errors.Is(err, errOutage) {
			s.nextPollAt = time.Now().Add(retryInterval)
		} else if err != nil && ctx.Err() == nil {
			return Event{}, err
		}
	}
	return Event{}, ctx.Err()
}

// read fetches the next page of events, converting intervals to nanoseconds for time.Duration.
func (s *Subscription) read(ctx context.Context) error {
	var events []Event
	err := pollJSON(ctx, s.db, &events, `SELECT coalesce(jsonb_agg(
			to_jsonb(e) - CASE WHEN result IS NULL THEN 'result' ELSE '' END || jsonb_build_object(
				'delay', (extract(epoch FROM delay) * 1e9)::bigint,
				'duration', (extract(epoch FROM duration) * 1e9)::bigint)
			ORDER BY position), '[]')::text
		FROM jobq.events($1::text::bigint, $2, $3::text::int) e`,
		fmt.Sprint(s.position), s.queue, fmt.Sprint(pageSize))
	if err != nil {
		return err
	}
	for i, event := range events {
		events[i].Result, events[i].ResultDropped = splitResult(event.JobID, event.Result)
	}
	if s.unread = events; len(events) > 0 {
		s.position = events[len(events)-1].Position
	}
	if len(events) < pageSize {
		s.nextPollAt = time.Now().Add(pollInterval)
	}
	return nil
}
