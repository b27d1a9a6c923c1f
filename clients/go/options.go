package jobq

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
)

// Option is an optional argument of Define, Enqueue and its sisters, or CreateQueue. It has the name
// and the meaning of the argument of the SQL function. A later option replaces an earlier one.
type Option func(*arguments)

// Delay starts the job this much later.
func Delay(d time.Duration) Option { return start("delay", "interval", interval(d)) }

// RunAt starts the job at this time.
func RunAt(t time.Time) Option { return start("run_at", "timestamptz", t.Format(time.RFC3339Nano)) }

const defaultPriority = 1000

// Priority lets jobs with smaller numbers start first. The default is 1000.
func Priority(n int) Option { return set("priority", "int", fmt.Sprint(n)) }

// GroupKey runs all jobs of this key one after the other, in the order of their commits, unless
// the queue has a GroupConcurrency.
func GroupKey(key string) Option { return setEach("group_key", "text", key) }

// GroupKeys gives each job of EnqueueMany a group key of its own, or none by "".
func GroupKeys(keys ...string) Option { return setKeys("group_keys", keys) }

// UniqueKey allows only one job of the queue to have this key at a time.
func UniqueKey(key string) Option { return setEach("unique_key", "text", key) }

// UniqueKeys gives each job of EnqueueMany a unique key of its own, or none by "".
func UniqueKeys(keys ...string) Option { return setKeys("unique_keys", keys) }

// UniqueFor keeps the unique key for at least this time.
func UniqueFor(d time.Duration) Option { return set("unique_for", "interval", interval(d)) }

// MaxDelay is the longest wait of a job with OnConflict("replace") since its first enqueue.
func MaxDelay(d time.Duration) Option { return set("max_delay", "interval", interval(d)) }

// OnConflict says what to do if another job has the unique key, or another schedule the name:
// "keep", "replace" or "error". A job can also have "skip": then its id is 0 if it is left out.
func OnConflict(policy string) Option { return set("on_conflict", "text", policy) }

// MaxAttempts overrides the setting of the queue.
func MaxAttempts(n int) Option { return set("max_attempts", "int", fmt.Sprint(n)) }

// Timeout limits the run time of one attempt.
func Timeout(d time.Duration) Option { return set("timeout", "interval", interval(d)) }

// ExpiresIn ends the job if it still waits after this time.
func ExpiresIn(d time.Duration) Option { return set("expires_in", "interval", interval(d)) }

// After lets the job wait until these jobs have completed.
func After(jobs ...int64) Option {
	return set("after", "bigint[]", numbers(jobs))
}

// AfterDead says what happens if one of the jobs of After ends without completing: "wait",
// "cancel" or "run".
func AfterDead(policy string) Option { return set("after_dead", "text", policy) }

// Batch makes the job a member of a batch that OpenBatch has opened.
func Batch(batch int64) Option { return set("batch", "bigint", fmt.Sprint(batch)) }

// GroupLease is the length of the lease on the group if it begins with this job.
func GroupLease(d time.Duration) Option { return set("group_lease", "interval", interval(d)) }

// Cost is what the job takes from the rate limits of its queue and group. The default is 1.
func Cost(n int) Option { return setEach("cost", "int", fmt.Sprint(n)) }

// Costs gives each job of EnqueueMany a cost of its own.
func Costs(costs ...int) Option { return set("costs", "int[]", numbers(costs)) }

// Headers gives the worker data beside the payload: Job.Header reads it.
func Headers(headers map[string]any) Option {
	return func(a *arguments) {
		for name, value := range headers {
			a.headers[name] = value
		}
	}
}

// ScheduleName is the name of a schedule.
func ScheduleName(name string) Option { return only("schedule", "name", "text", name) }

// Timezone is the time zone of a schedule, such as "Europe/Berlin". The default is UTC.
func Timezone(name string) Option { return only("schedule", "timezone", "text", name) }

// Missed says what a schedule does about times at which no scheduler was running: "skip", "last"
// or "all".
func Missed(policy string) Option { return only("schedule", "missed", "text", policy) }

// Overlap says what a schedule does while its previous job is not finished: "allow" or "skip".
func Overlap(policy string) Option { return only("schedule", "overlap", "text", policy) }

// Jitter delays each job of a schedule by a part of this time.
func Jitter(d time.Duration) Option { return only("schedule", "jitter", "interval", interval(d)) }

// arguments collects the arguments of one call. Every value goes to the server as text, so no
// driver's idea of types matters.
type arguments struct {
	function string
	many     int // the number of jobs of enqueue_many, else 0
	named    map[string]argument
	headers  map[string]any
	reset    []string // see Reset
	err      error
}

// argument is a value, and the SQL expression for it, in which %s stands for its placeholder.
type argument struct{ expression, value string }

func newArguments(function string) *arguments {
	return &arguments{function: function, named: map[string]argument{}, headers: map[string]any{}}
}

// collect applies the options for a call of the SQL function.
func collect(function string, many int, lists ...[]Option) (*arguments, error) {
	a := newArguments(function)
	a.many = many
	for _, options := range lists {
		for _, option := range options {
			option(a)
		}
	}
	return a, a.err
}

func (a *arguments) add(name, kind, value string) {
	a.checkText(name, value)
	a.named[name] = argument{"%s::text::" + kind, value}
}

// checkText refuses bytes that are no text. JSON would replace them, and so make two keys equal.
func (a *arguments) checkText(name string, values ...string) {
	for _, value := range values {
		if !utf8.ValidString(value) {
			a.err = fmt.Errorf("jobq: %s is not valid UTF-8: %q", goName(name), value)
		}
	}
}

// call returns the call of the function, and its values.
func (a *arguments) call() (call string, values []any) {
	names := slices.Sorted(maps.Keys(a.named)) // drivers prepare each text once
	list := make([]string, len(names))
	for i, name := range names {
		values = append(values, a.named[name].value)
		list[i] = name + " => " + fmt.Sprintf(a.named[name].expression, fmt.Sprint("$", i+1))
	}
	return "jobq." + a.function + "(" + strings.Join(list, ", ") + ")", values
}

// describe returns the options of one job as the object that jobq._enqueue and jobq.spawn take.
func (a *arguments) describe(headers map[string]any) map[string]any {
	members := map[string]any{}
	for name, argument := range a.named {
		members[name] = argument.value
	}
	if len(headers) > 0 {
		members["headers"] = headers
	}
	return members
}

func set(name, kind, value string) Option {
	return func(a *arguments) { a.add(name, kind, value) }
}

// start is an option for the start of the job. It replaces an earlier one of either kind.
func start(name, kind, value string) Option {
	return func(a *arguments) {
		delete(a.named, "delay")
		delete(a.named, "run_at")
		a.add(name, kind, value)
	}
}

// only is an option that only one SQL function takes.
func only(function, name, kind, value string) Option {
	return func(a *arguments) {
		if a.add(name, kind, value); a.function != function {
			a.err = fmt.Errorf("jobq: the option %s is only for %s", goName(name), goName(function))
		}
	}
}

// goName makes CreateQueue of create_queue.
func goName(name string) (camel string) {
	for _, word := range strings.Split(name, "_") {
		camel += strings.ToUpper(word[:1]) + word[1:]
	}
	return camel
}

// setEach sets a value that enqueue_many takes as an array with one element per job.
func setEach(name, kind, value string) Option {
	return func(a *arguments) {
		if a.many == 0 {
			a.add(name, kind, value)
		} else {
			a.named[name+"s"] = argument{fmt.Sprintf("array_fill(%%s::text::%s, ARRAY[%d])", kind, a.many), value}
		}
	}
}

func setKeys(name string, keys []string) Option {
	return func(a *arguments) {
		a.checkText(name, keys...)
		list, _ := json.Marshal(keys)
		elements := "ARRAY(SELECT nullif(k, '') FROM jsonb_array_elements_text(%s::text::jsonb) k)"
		a.named[name] = argument{elements, string(list)}
	}
}

func numbers[N int | int64](list []N) string {
	return "{" + strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ","), "[]") + "}"
}

// words returns an array literal of keywords, which the server validates.
func words(list []string) string { return "{" + strings.Join(list, ",") + "}" }

func interval(d time.Duration) string { return fmt.Sprintf("%d us", d.Microseconds()) }

// withHint adds the hint of the server, which pgx leaves out of the text of an error.
func withHint(err error) error {
	var e *pgconn.PgError
	if errors.As(err, &e) && e.Hint != "" {
		return fmt.Errorf("%w: %s", err, e.Hint)
	}
	return err
}
