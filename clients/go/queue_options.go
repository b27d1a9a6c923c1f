package jobq

import (
	"fmt"
	"regexp"
	"time"
)

// Lease sets how long a job stays assigned to a worker without a heartbeat. This determines how
// soon a crashed worker's jobs run again, not how long a job may run. The default is 30 seconds.
func Lease(d time.Duration) QueueOption { return setArg("lease", "interval", formatInterval(d)) }

// Backoff sets how the queue's retry delay grows. The default is [BackoffExponentialJitter].
func Backoff(kind BackoffStrategy) QueueOption { return setArg("backoff", "text", string(kind)) }

// BackoffBase sets the queue's first retry delay. The default is 1 second.
func BackoffBase(d time.Duration) QueueOption {
	return setArg("backoff_base", "interval", formatInterval(d))
}

// BackoffCap sets the queue's longest retry delay. The default is 10 minutes, or [BackoffBase] if
// that is longer.
func BackoffCap(d time.Duration) QueueOption {
	return setArg("backoff_cap", "interval", formatInterval(d))
}

// Concurrency sets how many of the queue's jobs may run at once across all workers. The default is
// no limit.
func Concurrency(n int) QueueOption { return setArg("concurrency", "int", fmt.Sprint(n)) }

// GroupConcurrency sets how many jobs per group may run at once across all workers. This turns the
// queue's FIFO groups into parallel groups, which do not preserve order. Unset by default.
func GroupConcurrency(n int) QueueOption {
	return setArg("group_concurrency", "int", fmt.Sprint(n))
}

// RateLimit sets how many jobs may start per [RateInterval] across all workers. Starts are evenly
// spaced and weighted by job cost. The default is no limit.
func RateLimit(n int) QueueOption { return setArg("rate_limit", "int", fmt.Sprint(n)) }

// RateInterval sets the period for [RateLimit]. The default is 1 second.
func RateInterval(d time.Duration) QueueOption {
	return setArg("rate_interval", "interval", formatInterval(d))
}

// RateBurst sets how many jobs may start at once after an idle period. The default is what the rate
// limit allows in 20 milliseconds, and at least 1.
func RateBurst(n int) QueueOption { return setArg("rate_burst", "int", fmt.Sprint(n)) }

// KeepCompleted sets how long the queue keeps completed, cancelled and expired jobs. Zero keeps
// none, and [Forever] keeps them indefinitely. The default is 1 day.
func KeepCompleted(d time.Duration) QueueOption {
	return setArg("keep_completed", "interval", formatInterval(d))
}

// KeepDead sets how long the queue keeps dead jobs before deleting them. A job that blocks a FIFO
// group is not deleted. The default is [Forever].
func KeepDead(d time.Duration) QueueOption {
	return setArg("keep_dead", "interval", formatInterval(d))
}

// DeadLetterQueue sets the queue that receives a new job whenever a job fails permanently. It must
// exist, and needs its own handler. The default is none.
func DeadLetterQueue(name string) QueueOption { return setArg("dead_letter_queue", "text", name) }

// MaxPayloadBytes sets the size limit in bytes for each payload, set of headers, result, progress
// value and signal. The default is 262,144 (256 KiB).
func MaxPayloadBytes(n int) QueueOption { return setArg("max_payload_bytes", "int", fmt.Sprint(n)) }

// Events sets the events that the queue publishes for [Subscribe]. Pass [AllEvents] for every
// event. The default is none.
func Events(events ...EventName) QueueOption {
	return setArg("events", "text[]", textArray(events))
}

// OnRetry sets what a FIFO group does while a job waits for its retry. The default is
// [OnRetryHold].
func OnRetry(policy GroupRetryPolicy) QueueOption {
	return setArg("on_retry", "text", string(policy))
}

// OnDead sets what a FIFO group does when a job fails permanently. The default is [OnDeadBlock].
func OnDead(policy GroupDeadPolicy) QueueOption { return setArg("on_dead", "text", string(policy)) }

// OnCrash sets whether a worker crash uses up an attempt. The default is [OnCrashAuto].
func OnCrash(policy CrashPolicy) QueueOption { return setArg("on_crash", "text", string(policy)) }

// Reset makes CreateQueue restore the defaults of these settings, given by their SQL names. For
// example, Reset("rate_limit") removes the rate limit. Repeated Reset options add up.
func Reset(settings ...string) QueueOption {
	return optionFunc(func(a *sqlCall) {
		a.resetSettings = append(a.resetSettings, settings...)
		a.add("reset", "text[]", textArray(a.resetSettings))
	})
}

// Setting passes any queue setting to [CreateQueue] by its SQL name, as in
// Setting("group_rate_limit", 10). The JSON tags in [QueueSettings] list the names.
func Setting[T string | int | bool | time.Duration | []string](name string, value T) QueueOption {
	if !settingNamePattern.MatchString(name) {
		err := fmt.Errorf("jobq: invalid setting name %q: use the SQL name, such as "+
			"group_rate_limit", name)
		return optionFunc(func(a *sqlCall) { a.err = err })
	}
	sqlType, text := "text", fmt.Sprint(value)
	switch v := any(value).(type) {
	case int:
		sqlType = "int"
	case bool:
		sqlType = "boolean"
	case time.Duration:
		sqlType, text = "interval", formatInterval(v)
	case []string:
		sqlType, text = "text[]", textArray(v)
	}
	return setArg(name, sqlType, text)
}

var settingNamePattern = regexp.MustCompile("^[a-z]+(_[a-z]+)*$")

// translateForever replaces Forever in a queue's settings with the server's way to say it.
func (a *sqlCall) translateForever() {
	forever := formatInterval(Forever)
	for _, name := range []string{"keep_dead", "timeout"} {
		if a.args[name].value == forever {
			delete(a.args, name)
			Reset(name).apply(a)
		}
	}
	if a.args["keep_completed"].value == forever {
		a.add("keep_completed", "interval", "100 years")
	}
}
