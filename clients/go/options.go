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

// Option configures a job, schedule, queue or management call. Most options correspond to the SQL
// argument of the same name. Later options override earlier ones, and a call's options override
// those given to [Define].
type Option func(*arguments)

// Delay sets how long to wait before the job can start. The default is no delay. It cannot be
// combined with [RunAt].
func Delay(d time.Duration) Option { return start("delay", "interval", interval(d)) }

// RunAt sets the earliest time at which the job can start. A past time means now. It cannot be
// combined with [Delay].
func RunAt(t time.Time) Option { return start("run_at", "timestamptz", t.Format(time.RFC3339Nano)) }

const defaultPriority = 1000

// Priority sets the job's priority, from -32768 to 32767. Lower numbers start first. The default is
// 1000.
func Priority(n int) Option { return set("priority", "int", fmt.Sprint(n)) }

// GroupKey sets the job's group, up to 256 bytes. Within a queue, jobs with the same key run one at
// a time in commit order (a FIFO group), unless the queue sets [GroupConcurrency]. The default is
// no group.
func GroupKey(key string) Option { return setEach("group_key", "text", key) }

// GroupKeys sets the group key of each job in [Definition.EnqueueMany], in payload order. Use ""
// for a job without a group.
func GroupKeys(keys ...string) Option { return setKeys("group_keys", keys) }

// UniqueKey sets the key that deduplicates jobs, up to 256 bytes. While a job is waiting or
// running, no other job with its key is added to the queue. See [OnConflict].
func UniqueKey(key string) Option { return setEach("unique_key", "text", key) }

// UniqueKeys sets the unique key of each job in [Definition.EnqueueMany], in payload order. Use ""
// for a job without a key.
func UniqueKeys(keys ...string) Option { return setKeys("unique_keys", keys) }

// UniqueFor sets how long the unique key stays reserved after the enqueue, even if the job finishes
// sooner. Use it to throttle jobs. It requires a unique key.
func UniqueFor(d time.Duration) Option { return set("unique_for", "interval", interval(d)) }

// MaxDelay sets the longest time that repeated "replace" enqueues can postpone a job, counted from
// its first enqueue. Use it to bound debouncing. The default is no limit.
func MaxDelay(d time.Duration) Option { return set("max_delay", "interval", interval(d)) }

// OnConflict sets what happens if the unique key is taken:
//
//   - "keep" (the default) returns the existing job's ID.
//   - "replace" updates the waiting job's content and start time. If that job is running or has
//     begun a workflow, a new job is added instead.
//   - "error" fails with SQLSTATE 42710.
//   - "skip" adds nothing, and returns 0 as the ID.
//
// For [Definition.Schedule] and [CreateQueue], "keep" leaves an existing schedule or queue
// unchanged, and "error" fails. By default, both calls update it.
func OnConflict(policy string) Option { return set("on_conflict", "text", policy) }

// MaxAttempts sets the maximum number of attempts, including the first. Completing a workflow step
// resets the count. A job defaults to its queue's setting, which is 25 unless changed.
func MaxAttempts(n int) Option { return set("max_attempts", "int", fmt.Sprint(n)) }

// Timeout sets the time limit for each attempt, after which the attempt fails. A job defaults to
// its queue's setting, which is no limit unless changed.
func Timeout(d time.Duration) Option { return set("timeout", "interval", interval(d)) }

// ExpiresIn sets the job's time to live (TTL): it expires if it is still waiting after this time.
// It must be longer than any delay. By default, jobs do not expire.
func ExpiresIn(d time.Duration) Option { return set("expires_in", "interval", interval(d)) }

// After sets the IDs of the jobs that this job depends on, from any queue. It stays pending until
// all of them have completed.
func After(jobs ...int64) Option {
	return set("after", "bigint[]", numbers(jobs))
}

// AfterDead sets what happens if a dependency finishes without completing: "wait" (the default)
// leaves this job pending, "cancel" cancels it, and "run" treats the dependency as completed.
func AfterDead(policy string) Option { return set("after_dead", "text", policy) }

// Batch sets the batch to add the job to, using the ID from [Definition.OpenBatch].
func Batch(batch int64) Option { return set("batch", "bigint", fmt.Sprint(batch)) }

// GroupLease sets the lease duration for the job's group, when the lease starts with this job. The
// default is the group's or queue's setting. With [CreateQueue], it sets that queue setting.
func GroupLease(d time.Duration) Option { return set("group_lease", "interval", interval(d)) }

// Cost sets how much each attempt counts against the queue's and group's rate limits. The default
// is 1.
func Cost(n int) Option { return setEach("cost", "int", fmt.Sprint(n)) }

// Costs sets the cost of each job in [Definition.EnqueueMany], in payload order.
func Costs(costs ...int) Option { return set("costs", "int[]", numbers(costs)) }

// Headers sets the job's metadata, such as a trace or tenant ID, stored as a JSON object. Handlers
// read it with [Job.Header].
func Headers(headers map[string]any) Option {
	return func(a *arguments) {
		for name, value := range headers {
			a.headers[name] = value
		}
	}
}

// ScheduleName sets the schedule's name. The default is the job name.
func ScheduleName(name string) Option { return only("schedule", "name", "text", name) }

// Timezone sets the time zone of the cron expression, such as "Europe/Berlin". The default is UTC.
func Timezone(name string) Option { return only("schedule", "timezone", "text", name) }

// Missed sets what a schedule does about runs missed during downtime: "skip" (the default) drops
// them, "last" enqueues one job, and "all" enqueues one per run, up to the latest 100.
func Missed(policy string) Option { return only("schedule", "missed", "text", policy) }

// Overlap sets what a schedule does while its previous job is unfinished: "allow" (the default)
// enqueues another, and "skip" skips the run. Skipping cannot be combined with catching up on "all"
// missed runs.
func Overlap(policy string) Option { return only("schedule", "overlap", "text", policy) }

// Jitter sets the maximum random delay added to each scheduled job, to spread the load. The default
// is none.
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
