package main

import (
	"strconv"
	"time"

	"jobq"
)

// options converts a command's options to the option type O.
func options[O any](given object) (list []O) {
	for name, value := range given {
		list = append(list, option(name, value).(O))
	}
	return list
}

// duration converts a string such as "1 hour", or {"ms": number}.
func duration(value any) time.Duration {
	if native, ok := value.(object); ok {
		return time.Duration(native["ms"].(float64) * float64(time.Millisecond))
	}
	return interval(value.(string))
}

// timestamp converts an ISO 8601 string, or {"time": string}. Without an offset, it is local time.
func timestamp(value any) time.Time {
	if native, ok := value.(object); ok {
		value = native["time"]
	}
	t, err := time.Parse(time.RFC3339, value.(string))
	if err != nil {
		t, err = time.ParseInLocation("2006-01-02T15:04:05", value.(string), time.Local)
	}
	must(err)
	return t
}

// from adapts an option's constructor to take a JSON value.
func from[T, O any](constructor func(T) O) func(any) any {
	return func(value any) any {
		switch any(*new(T)).(type) {
		case time.Duration:
			value = duration(value)
		case time.Time:
			return constructor(any(timestamp(value)).(T))
		}
		return constructor(convert[T](value))
	}
}

// fromList is like from, but for a variadic constructor.
func fromList[T, O any](constructor func(...T) O) func(any) any {
	return func(value any) any { return constructor(convert[[]T](value)...) }
}

// setting returns the constructor for a queue setting that has no function of its own.
func setting[T string | int | bool | time.Duration](name string) func(any) any {
	return from(func(value T) jobq.QueueOption { return jobq.Setting(name, value) })
}

func jobID(text string) int64 {
	id, err := strconv.ParseInt(text, 10, 64)
	must(err)
	return id
}

func after(jobs []string) jobq.EnqueueOption {
	var ids []int64
	for _, job := range jobs {
		ids = append(ids, jobID(job))
	}
	return jobq.After(ids...)
}

var constructors = map[string]func(any) any{
	"after":        from(after),
	"after_dead":   from(jobq.AfterDead),
	"batch":        from(func(id string) jobq.EnqueueOption { return jobq.Batch(jobID(id)) }),
	"cost":         from(jobq.Cost),
	"costs":        fromList(jobq.Costs),
	"delay":        from(jobq.Delay),
	"expires_in":   from(jobq.ExpiresIn),
	"group_key":    from(jobq.GroupKey),
	"group_keys":   fromList(jobq.GroupKeys),
	"group_lease":  from(jobq.GroupLease),
	"headers":      from(jobq.Headers),
	"max_attempts": from(jobq.MaxAttempts),
	"max_delay":    from(jobq.MaxDelay),
	"on_conflict":  from(jobq.OnConflict),
	"priority":     from(jobq.Priority),
	"run_at":       from(jobq.RunAt),
	"timeout":      from(jobq.Timeout),
	"unique_for":   from(jobq.UniqueFor),
	"unique_key":   from(jobq.UniqueKey),
	"unique_keys":  fromList(jobq.UniqueKeys),

	"jitter":   from(jobq.Jitter),
	"missed":   from(jobq.Missed),
	"overlap":  from(jobq.Overlap),
	"timezone": from(jobq.Timezone),

	"aging":               setting[bool]("aging"),
	"alert_dead":          setting[int]("alert_dead"),
	"alert_dead_interval": setting[time.Duration]("alert_dead_interval"),
	"backoff":             from(jobq.Backoff),
	"backoff_base":        from(jobq.BackoffBase),
	"backoff_cap":         from(jobq.BackoffCap),
	"concurrency":         from(jobq.Concurrency),
	"dead_letter_queue":   from(jobq.DeadLetterQueue),
	"events":              fromList(jobq.Events),
	"group_concurrency":   from(jobq.GroupConcurrency),
	"group_rate_interval": setting[time.Duration]("group_rate_interval"),
	"group_rate_limit":    setting[int]("group_rate_limit"),
	"isolate_above":       setting[int]("isolate_above"),
	"keep_completed":      from(jobq.KeepCompleted),
	"keep_dead":           from(jobq.KeepDead),
	"keep_payload":        setting[bool]("keep_payload"),
	"lease":               from(jobq.Lease),
	"limit_name":          setting[string]("limit_name"),
	"max_payload_bytes":   from(jobq.MaxPayloadBytes),
	"notify":              setting[bool]("notify"),
	"on_crash":            from(jobq.OnCrash),
	"on_dead":             from(jobq.OnDead),
	"on_retry":            from(jobq.OnRetry),
	"rate_burst":          from(jobq.RateBurst),
	"rate_interval":       from(jobq.RateInterval),
	"rate_limit":          from(jobq.RateLimit),

	"max_jobs": from(jobq.Limit),
	"states":   fromList(jobq.States),
}

func option(name string, value any) any {
	if value == nil {
		return jobq.Reset(name)
	}
	constructor, ok := constructors[name]
	if !ok {
		panic("unknown option " + name)
	}
	return constructor(value)
}
