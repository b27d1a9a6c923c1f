package jobq_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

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
	for range 3 {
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

// scriptedDB responds to every query by calling scan.
type scriptedDB struct{ scan func(dest ...any) error }

func (db *scriptedDB) QueryRow(context.Context, string, ...any) pgx.Row { return db }
func (db *scriptedDB) Scan(dest ...any) error                           { return db.scan(dest...) }

var errRefused = errors.New("connection refused")

// respondAfter makes queries fail for the length of an outage, and then return text.
func (db *scriptedDB) respondAfter(outage time.Duration, text string) {
	end := time.Now().Add(outage)
	db.scan = func(dest ...any) error {
		if time.Now().Before(end) {
			return errRefused
		}
		*dest[0].(*string) = text
		return nil
	}
}

func TestSubscriptionWaitsOutAnOutageUntilCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &scriptedDB{func(dest ...any) error {
			if rows, ok := dest[1].(*int); ok {
				*rows = 0 // there are no earlier events to skip
			}
			return nil
		}}
		sub, err := jobq.Subscribe(t.Context(), db, "q", jobq.EventLost)
		if err != nil {
			t.Fatal(err)
		}
		db.respondAfter(time.Hour, `[{"event": "lost"}]`)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = sub.Next(ctx)
		equal(t, "error after cancellation", err, context.DeadlineExceeded)
		e, err := sub.Next(t.Context())
		equal(t, "event", []any{e.Event, err}, "[lost <nil>]")
	})
}

func TestFollowWaitsOutAnOutageOnceEstablished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &scriptedDB{}
		follow := func() error {
			return jobq.Follow(t.Context(), db, 1, 0, func(jobq.LogLine) error {
				db.respondAfter(time.Hour, `[{"ended": true}]`)
				return nil
			})
		}
		db.respondAfter(time.Minute, `[{"lines": [{"line_no": 1}]}]`)
		equal(t, "a new stream fails", errors.Is(follow(), errRefused), true)
		time.Sleep(time.Minute)
		equal(t, "error", follow(), nil)
		time.Sleep(time.Second) // advances the fake clock, so that the polling goroutine exits
	})
}

func TestClosingThePoolFailsItsSubscriptions(t *testing.T) {
	own, err := pgxpool.NewWithConfig(ctx, pool.Config())
	if err != nil {
		t.Fatal(err)
	}
	sub, err := jobq.Subscribe(ctx, own, queue(t, ", events => '{all}'"))
	if own.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err = sub.Next(ctx)
	equal(t, "error", err, "closed pool")
}
