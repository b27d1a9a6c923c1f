package jobq_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"jobq"
)

func TestSubscribePopulatesEventFields(t *testing.T) {
	name := queue(t, ", events => '{all}'")
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sub, err := jobq.Subscribe(ctx, pool, name, jobq.EventRetrying)
	if err != nil {
		t.Fatal(err)
	}
	id, _ := jobq.Define[int]("do", name).Enqueue(ctx, pool, 0, jobq.GroupKey("g"), jobq.MaxAttempts(2))
	value(t, "SELECT jobq.fail(job_id, token, 'no luck', retry_in => '1 day') FROM jobq.dequeue($1)", name)
	e, err := sub.Next(ctx)
	equal(t, "event",
		[]any{err, e.Event, e.Queue, e.JobID, e.Name, e.GroupKey, e.Attempt, e.MaxAttempts, e.Delay, e.Error, e.Result == nil, e.At.IsZero()},
		[]any{nil, "retrying", name, id, "do", "g", 1, 2, 24 * time.Hour, "no luck", true, false})
	cancel()
	_, err = sub.Next(ctx)
	equal(t, "Next() error after cancellation", err, context.Canceled)
}

// Lost events must be detected even if the queue had no events when the subscription started.
func TestSlowSubscriberReceivesLostEvent(t *testing.T) {
	name := queue(t, ", events => '{waiting,dead}'")
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sub, err := jobq.Subscribe(ctx, pool, name, jobq.EventDead)
	if err != nil {
		t.Fatal(err)
	}
	// Each transaction fits in the event buffer, but together they overflow it.
	for i := 0; i < 3; i++ {
		value(t, `SELECT count(jobq.enqueue($1))
			FROM generate_series(1, current_setting('jobq.event_buffer')::int * 2 / 5)`, name)
	}
	e, err := sub.Next(ctx)
	equal(t, "event", []any{e.Event, e.Count > 0, err}, "[lost true <nil>]")
}

func TestSubscribeRejectsDisabledOrUnknownEvents(t *testing.T) {
	name := queue(t, ", events => '{dead}'")
	for event, want := range map[jobq.EventName]string{
		"completed":  `CreateQueue(ctx, db, "` + name + `", Events("dead", "completed"))`,
		"dead_alert": `Setting("alert_dead", 1)`,
		"complete":   `unknown event "complete"`,
	} {
		if _, err := jobq.Subscribe(ctx, pool, name, event); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Subscribe(%s) error = %v, want %q", event, err, want)
		}
	}
}
