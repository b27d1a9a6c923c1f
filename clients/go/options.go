package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Option is an optional argument of Enqueue and its sisters. It has the name and the meaning of the
// argument of jobq.enqueue or jobq.schedule.
type Option func(*arguments)

// Delay starts the job this much later.
func Delay(d time.Duration) Option { return set("delay", "interval", interval(d)) }

// RunAt starts the job at this time.
func RunAt(t time.Time) Option { return set("run_at", "timestamptz", t.Format(time.RFC3339Nano)) }

// Priority lets jobs with smaller numbers start first. The default is 1000.
func Priority(n int) Option { return set("priority", "int", fmt.Sprint(n)) }

// GroupKey runs all jobs of this key one after the other, in the order of their commits.
func GroupKey(key string) Option { return setEach("group_key", key) }

// GroupKeys gives each job of EnqueueMany a group key of its own, or none by "".
func GroupKeys(keys ...string) Option { return setKeys("group_keys", keys) }

// UniqueKey allows only one job of the queue to have this key at a time.
func UniqueKey(key string) Option { return setEach("unique_key", key) }

// UniqueKeys gives each job of EnqueueMany a unique key of its own, or none by "".
func UniqueKeys(keys ...string) Option { return setKeys("unique_keys", keys) }

// UniqueUntil keeps the unique key until the job is "finished", or "started".
func UniqueUntil(state string) Option { return set("unique_until", "text", state) }

// UniqueFor keeps the unique key for at least this time.
func UniqueFor(d time.Duration) Option { return set("unique_for", "interval", interval(d)) }

// OnConflict says what to do if another job has the unique key, or another schedule the name:
// "keep", "replace" or "error".
func OnConflict(policy string) Option { return set("on_conflict", "text", policy) }

// MaxAttempts overrides the setting of the queue.
func MaxAttempts(n int) Option { return set("max_attempts", "int", fmt.Sprint(n)) }

// Timeout limits the run time of one attempt.
func Timeout(d time.Duration) Option { return set("timeout", "interval", interval(d)) }

// ExpiresIn ends the job if it still waits after this time.
func ExpiresIn(d time.Duration) Option { return set("expires_in", "interval", interval(d)) }

// After lets the job wait until these jobs have completed.
func After(jobs ...int64) Option {
	return set("after", "bigint[]", "{"+strings.Trim(strings.ReplaceAll(fmt.Sprint(jobs), " ", ","), "[]")+"}")
}

// AfterDead says what happens if one of the jobs of After ends without completing: "wait",
// "cancel" or "run".
func AfterDead(policy string) Option { return set("after_dead", "text", policy) }

// Batch makes the job a member of a batch that OpenBatch has opened.
func Batch(batch int64) Option { return set("batch", "bigint", fmt.Sprint(batch)) }

// GroupLease is the length of the lease on the group if it begins with this job.
func GroupLease(d time.Duration) Option { return set("group_lease", "interval", interval(d)) }

// Headers gives the worker data beside the payload: Job.Header reads it.
func Headers(headers map[string]any) Option {
	return func(a *arguments) {
		for name, value := range headers {
			a.headers[name] = value
		}
	}
}

// ScheduleName is the name of a schedule.
func ScheduleName(name string) Option { return func(a *arguments) { a.schedule = name } }

// Timezone is the time zone of a schedule, such as "Europe/Berlin". The default is UTC.
func Timezone(name string) Option { return ofSchedule("Timezone", name) }

// Missed says what a schedule does about times at which no scheduler was running: "skip", "last"
// or "all".
func Missed(policy string) Option { return ofSchedule("Missed", policy) }

// Overlap says what a schedule does while its previous job is not finished: "allow" or "skip".
func Overlap(policy string) Option { return ofSchedule("Overlap", policy) }

// arguments collects the arguments of one call. Every value goes to the server as text, so no
// driver's idea of types matters.
type arguments struct {
	text     strings.Builder
	values   []any
	headers  map[string]any
	schedule string
	periodic string // an option that only Schedule takes, if one was given
	many     int    // the number of jobs of enqueue_many, else 0
}

func (a *arguments) add(name, kind string, value string) {
	a.values = append(a.values, value)
	fmt.Fprintf(&a.text, "%s => $%d::text::%s, ", name, len(a.values), kind)
}

func set(name, kind, value string) Option {
	return func(a *arguments) { a.add(name, kind, value) }
}

func ofSchedule(option, value string) Option {
	return func(a *arguments) {
		a.periodic = option
		a.add(strings.ToLower(option), "text", value)
	}
}

// setEach sets a text that enqueue_many takes as an array with one element per job.
func setEach(name, value string) Option {
	return func(a *arguments) {
		if a.many == 0 {
			a.add(name, "text", value)
			return
		}
		a.values = append(a.values, value)
		fmt.Fprintf(&a.text, "%ss => array_fill($%d::text, ARRAY[%d]), ", name, len(a.values), a.many)
	}
}

func setKeys(name string, keys []string) Option {
	return func(a *arguments) {
		list, _ := json.Marshal(keys)
		a.values = append(a.values, string(list))
		elements := fmt.Sprintf("jsonb_array_elements_text($%d::text::jsonb)", len(a.values))
		fmt.Fprintf(&a.text, "%s => ARRAY(SELECT nullif(k, '') FROM %s k), ", name, elements)
	}
}

func forEach(n int) Option { return func(a *arguments) { a.many = n } }

func interval(d time.Duration) string { return fmt.Sprintf("%d us", d.Microseconds()) }

// call runs a function of jobq that takes a queue, a payload and options, and scans its answer.
func call(ctx context.Context, db DB, answer any, function, queue string, payload any, options []Option) error {
	value, err := json.Marshal(payload)
	if err != nil {
		return fmt.Errorf("jobq: the payload cannot be written as JSON: %w", err)
	}
	a := arguments{headers: map[string]any{}}
	for _, option := range options {
		option(&a)
	}
	if a.periodic != "" && !strings.Contains(function, "schedule") {
		return fmt.Errorf("jobq: the option %s is only for Schedule", a.periodic)
	}
	if t := tracer.Load(); t != nil {
		carrier := map[string]string{}
		(*t).Inject(ctx, carrier)
		for name, value := range carrier {
			a.headers[name] = value
		}
	}
	if len(a.headers) > 0 && !strings.Contains(function, "schedule") {
		headers, err := json.Marshal(a.headers)
		if err != nil {
			return fmt.Errorf("jobq: the headers cannot be written as JSON: %w", err)
		}
		a.values = append(a.values, string(headers))
		each := fmt.Sprintf("$%d::text::jsonb", len(a.values))
		if a.many > 0 {
			each = fmt.Sprintf("to_jsonb(array_fill(%s, ARRAY[%d]))", each, a.many)
		}
		a.text.WriteString("headers => " + each + ", ")
	}
	a.add("queue", "text", queue)
	field := "payload"
	if a.many > 0 {
		field = "payloads"
	}
	a.add(field, "jsonb", string(value))
	query := function + "(" + strings.TrimSuffix(a.text.String(), ", ") + ")"
	if err := db.QueryRow(ctx, query, a.values...).Scan(answer); err != nil {
		return withHint(err)
	}
	return nil
}

// withHint adds the hint of the server, which pgx leaves out of the text of an error.
func withHint(err error) error {
	var e *pgconn.PgError
	if errors.As(err, &e) && e.Hint != "" {
		return fmt.Errorf("%w: %s", err, e.Hint)
	}
	return err
}
