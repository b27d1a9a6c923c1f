package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
)

// allEvents is what a queue with the setting {all} reports.
const allEvents = "waiting active suspended completed failed retrying dead cancelled expired " +
	"deleted group_blocked group_unblocked"

// Event is something that has happened in a queue. The fields are the columns of the SQL function
// jobq.events, and have their zero value for NULL.
type Event struct {
	Position           int64
	At                 time.Time
	Event              string // such as "completed", "retrying", "dead" or "lost"
	Queue, Name, Error string
	JobID              int64 `json:"job_id"`
	Attempt            int
	MaxAttempts        int    `json:"max_attempts"`
	GroupKey           string `json:"group_key"`
	Delay, Duration    time.Duration
	Count              int64
	Result             json.RawMessage
}

// Subscription reads the events of a queue, for one goroutine at a time. It holds nothing between
// two calls of Next, so it need not be closed.
type Subscription struct {
	db       DB
	queue    string
	wanted   map[string]bool // nil: all
	position int64           // of the last event that the server has returned
	unread   []Event
	askAt    time.Time // when the next query is due
}

// Subscribe begins to read these events of a queue, or all that it reports. Next gets each one that
// commits after Subscribe has returned, or else the event "lost". It is an error if the queue does
// not report one of the events, or reports none. db is a pool.
func Subscribe(ctx context.Context, db DB, queue string, events ...string) (*Subscription, error) {
	if err := checkReported(ctx, db, queue, events); err != nil {
		return nil, err
	}
	s := &Subscription{db: db, queue: queue}
	if len(events) > 0 {
		s.wanted = map[string]bool{"lost": true}
		for _, event := range events {
			s.wanted[event] = true
		}
	}
	// After the position 0, the first row is "lost". So even a queue without events has a position,
	// from which the server can tell later what was missed.
	const most = 100000
	for rows := most; rows >= most; {
		err := db.QueryRow(ctx, `SELECT coalesce(max(position), $1::text::bigint), count(*)
			FROM jobq.events($1::text::bigint, $2, $3::text::int)`,
			fmt.Sprint(s.position), queue, fmt.Sprint(most)).Scan(&s.position, &rows)
		if err != nil {
			return nil, withHint(err)
		}
	}
	return s, nil
}

// checkReported returns an error if a subscriber would wait in vain.
func checkReported(ctx context.Context, db DB, queue string, events []string) error {
	var setting, literal string
	var alerts bool
	err := db.QueryRow(ctx, `SELECT coalesce(array_to_string(events, ' '), ''), alert_dead IS NOT NULL,
		quote_literal(queue) FROM jobq.queues WHERE queue = $1`, queue).Scan(&setting, &alerts, &literal)
	if errors.Is(err, sql.ErrNoRows) {
		return invisibleQueue(queue)
	} else if err != nil {
		return withHint(err)
	}
	refuse := func(what, remedy string) error {
		return fmt.Errorf("jobq: queue %q does not report %s: call jobq.alter_queue(%s, %s)",
			queue, what, literal, remedy)
	}
	listed := strings.Fields(setting)
	if len(events)+len(listed) == 0 && !alerts {
		return refuse("any event", "events => '{all}'")
	}
	var missing []string
	for _, event := range events {
		switch {
		case event == "lost" || event == "dead_alert" && alerts:
		case event == "dead_alert":
			return refuse(event, "alert_dead => 1")
		case !hasWord(allEvents, event):
			return fmt.Errorf("jobq: there is no event %q: the events are %s dead_alert", event, allEvents)
		case !hasWord(setting, event) && !hasWord(setting, "all"):
			missing = append(missing, event)
		}
	}
	if missing != nil {
		all := strings.Join(append(listed, missing...), ",")
		return refuse(strings.Join(missing, ", "), "events => '{"+all+"}'")
	}
	return nil
}

func hasWord(words, word string) bool { return strings.Contains(" "+words+" ", " "+word+" ") }

// Next waits for the next event, and asks the server ten times a second meanwhile. It returns an
// error if the context ends, the queue is dropped, or the server is away for 30 seconds. A later
// call continues at the same place.
func (s *Subscription) Next(ctx context.Context) (Event, error) {
	for ctx.Err() == nil {
		for len(s.unread) > 0 {
			event := s.unread[0]
			if s.unread = s.unread[1:]; s.wanted == nil || s.wanted[event.Event] {
				return event, nil
			}
		}
		if within(ctx.Done(), time.Until(s.askAt), nil) {
			break
		}
		if err := s.read(ctx); err != nil && ctx.Err() == nil {
			return Event{}, err
		}
	}
	return Event{}, ctx.Err()
}

// read gets the next events. Their intervals come as nanoseconds.
func (s *Subscription) read(ctx context.Context) error {
	var events []Event
	err := readPatiently(ctx, s.db, &events, `SELECT coalesce(jsonb_agg(
			to_jsonb(e) - CASE WHEN result IS NULL THEN 'result' ELSE '' END || jsonb_build_object(
				'delay', (extract(epoch FROM delay) * 1e9)::bigint,
				'duration', (extract(epoch FROM duration) * 1e9)::bigint)
			ORDER BY position), '[]')::text
		FROM jobq.events($1::text::bigint, $2, $3::text::int) e`,
		fmt.Sprint(s.position), s.queue, fmt.Sprint(pageSize))
	if err != nil {
		return err
	}
	if s.unread = events; len(events) > 0 {
		s.position = events[len(events)-1].Position
	}
	if len(events) < pageSize {
		s.askAt = time.Now().Add(followPause)
	}
	return nil
}
