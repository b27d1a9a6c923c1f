package jobq

import (
	"fmt"
	"regexp"
	"time"
)

// Lease is the time in which a worker of the queue must finish a job or extend its lease.
func Lease(d time.Duration) Option { return ofQueue("lease", "interval", interval(d)) }

// Backoff says how the waits between attempts grow in the queue: "fixed", "linear", "exponential"
// or "exponential_jitter".
func Backoff(kind string) Option { return ofQueue("backoff", "text", kind) }

// BackoffBase is the first wait between attempts in the queue.
func BackoffBase(d time.Duration) Option { return ofQueue("backoff_base", "interval", interval(d)) }

// BackoffCap is the longest wait between attempts in the queue.
func BackoffCap(d time.Duration) Option { return ofQueue("backoff_cap", "interval", interval(d)) }

// Concurrency limits how many jobs of the queue run at a time, in all workers together.
func Concurrency(n int) Option { return ofQueue("concurrency", "int", fmt.Sprint(n)) }

// GroupConcurrency limits how many jobs of each GroupKey run at a time, in all workers together. The
// keys take turns. Without it, the jobs of a key run one after the other, in their order.
func GroupConcurrency(n int) Option { return ofQueue("group_concurrency", "int", fmt.Sprint(n)) }

// RateLimit limits how many jobs of the queue start in each RateInterval.
func RateLimit(n int) Option { return ofQueue("rate_limit", "int", fmt.Sprint(n)) }

// RateInterval is the interval of RateLimit. The default is a second.
func RateInterval(d time.Duration) Option { return ofQueue("rate_interval", "interval", interval(d)) }

// RateBurst is how much of RateLimit can be used at once after a pause.
func RateBurst(n int) Option { return ofQueue("rate_burst", "int", fmt.Sprint(n)) }

// KeepCompleted is how long the queue keeps finished jobs.
func KeepCompleted(d time.Duration) Option { return ofQueue("keep_completed", "interval", interval(d)) }

// KeepDead is how long the queue keeps dead letters.
func KeepDead(d time.Duration) Option { return ofQueue("keep_dead", "interval", interval(d)) }

// DeadLetterQueue gets a new job for each job of the queue that dies.
func DeadLetterQueue(name string) Option { return ofQueue("dead_letter_queue", "text", name) }

// MaxPayloadBytes limits the size of payloads, headers and results in the queue.
func MaxPayloadBytes(n int) Option { return ofQueue("max_payload_bytes", "int", fmt.Sprint(n)) }

// OnDead says what a group of the queue does after one of its jobs has died: "block" or "skip".
func OnDead(policy string) Option { return ofQueue("on_dead", "text", policy) }

// OnCrash says whether a worker's crash uses up an attempt: "retry" (never), "fail" (always), or
// the default, "auto" (only for jobs with one attempt, which then become dead).
func OnCrash(policy string) Option { return ofQueue("on_crash", "text", policy) }

// Reset makes CreateQueue restore the defaults of these settings, given by their SQL names. For
// example, Reset("rate_limit") removes the rate limit. Repeated Reset options add up.
func Reset(settings ...string) Option {
	return func(a *arguments) {
		a.reset = append(a.reset, settings...)
		ofQueue("reset", "text[]", words(a.reset))(a)
	}
}

// Setting gives CreateQueue any argument of the SQL function jobq.create_queue by its name, such as
// Setting("group_rate_limit", 10).
func Setting[T string | int | bool | time.Duration | []string](name string, value T) Option {
	if !settingName.MatchString(name) {
		return func(a *arguments) { a.err = fmt.Errorf("jobq: %q is not the name of a setting", name) }
	}
	kind, text := "text", fmt.Sprint(value)
	switch v := any(value).(type) {
	case int:
		kind = "int"
	case bool:
		kind = "boolean"
	case time.Duration:
		kind, text = "interval", interval(v)
	case []string:
		kind, text = "text[]", words(v)
	}
	return ofQueue(name, kind, text)
}

var settingName = regexp.MustCompile("^[a-z]+(_[a-z]+)*$")

func ofQueue(name, kind, value string) Option { return only("create_queue", name, kind, value) }
