package main

import (
	"fmt"
	"strconv"

	"jobq"
)

// options converts a command's options to the option type O.
func options[O any](given object) (list []O) {
	for name, value := range given {
		list = append(list, option(name, value).(O))
	}
	return list
}

func option(name string, value any) any {
	if value == nil {
		return jobq.Reset(name)
	}
	text := fmt.Sprint(value)
	number, _ := value.(float64)
	switch name {
	case "rate_limit":
		return jobq.RateLimit(int(number))
	case "max_jobs":
		return jobq.Limit(int(number))
	case "states":
		return jobq.States(convert[[]jobq.JobState](value)...)
	case "delay":
		return jobq.Delay(interval(text))
	case "priority":
		return jobq.Priority(int(number))
	case "cost":
		return jobq.Cost(int(number))
	case "costs":
		costs := []int{}
		for _, cost := range value.([]any) {
			costs = append(costs, int(cost.(float64)))
		}
		return jobq.Costs(costs...)
	case "group_key":
		return jobq.GroupKey(text)
	case "unique_key":
		return jobq.UniqueKey(text)
	case "max_attempts":
		return jobq.MaxAttempts(int(number))
	case "timeout":
		return jobq.Timeout(interval(text))
	case "expires_in":
		return jobq.ExpiresIn(interval(text))
	case "lease":
		return jobq.Lease(interval(text))
	case "on_conflict":
		return jobq.OnConflict(jobq.ConflictPolicy(text))
	case "headers":
		return jobq.Headers(value.(object))
	case "group_keys", "unique_keys":
		keys := []string{}
		for _, key := range value.([]any) {
			s, _ := key.(string)
			keys = append(keys, s)
		}
		if name == "group_keys" {
			return jobq.GroupKeys(keys...)
		}
		return jobq.UniqueKeys(keys...)
	case "after":
		ids := []int64{}
		for _, id := range value.([]any) {
			n, err := strconv.ParseInt(fmt.Sprint(id), 10, 64)
			must(err)
			ids = append(ids, n)
		}
		return jobq.After(ids...)
	default:
		panic("unknown option " + name)
	}
}
