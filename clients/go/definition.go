package jobq

import (
	"fmt"
	"maps"
	"strings"
)

// Definition describes a kind of job: its name, queue, payload type and default options. Create one
// with [Define].
//
// Share it between the code that enqueues jobs and the workers that run them.
type Definition[T any] struct {
	name, queue string
	options     []EnqueueOption
	keyFuncs    map[string]func(T) string // keyed by SQL argument name
	costFunc    func(T) int
	backoff     BackoffFunc

	aroundEnqueue []EnqueueMiddleware
	aroundJob     []JobMiddleware
}

// Define declares a kind of job whose payload is a T, encoded with encoding/json. The options are
// defaults for every enqueue. It does not access the database, so you can use it in a package-level
// variable.
//
// A handler serves only its definition's queue, which can be a pattern such as "mail*". A handler
// for the name "*" receives that queue's other jobs: use json.RawMessage as T to accept any
// payload. Jobs enqueued without a name have the name "".
func Define[T any](name, queue string, options ...EnqueueOption) Definition[T] {
	return Definition[T]{name: name, queue: queue, options: options}
}

// WithQueue returns a copy of the definition for another queue, with the same options. With a queue
// per tenant, enqueue with WithQueue("tenant_42"), and register the handler for "tenant_*". A
// pattern is only for handlers, so enqueueing to one is an error.
func (d Definition[T]) WithQueue(queue string) Definition[T] {
	d.queue = queue
	return d
}

// WithGroupKey returns a copy of the definition that computes each job's [GroupKey] from its
// payload. An empty key means no group.
func (d Definition[T]) WithGroupKey(key func(T) string) Definition[T] {
	return d.withKey("group_key", key)
}

// WithUniqueKey returns a copy of the definition that computes each job's [UniqueKey] from its
// payload. An empty key means no deduplication.
//
// The definition or the call must also set [OnConflict] or [UniqueFor], or enqueueing fails. With
// [ConflictKeep], a duplicate is dropped, and the job that has the key may run without seeing your
// transaction. With [ConflictReplace], a job always runs after your commit, but transactions that
// enqueue the same key wait for each other.
func (d Definition[T]) WithUniqueKey(key func(T) string) Definition[T] {
	return d.withKey("unique_key", key)
}

// WithCost returns a copy of the definition that computes each job's [Cost] from its payload.
func (d Definition[T]) WithCost(cost func(T) int) Definition[T] {
	d.costFunc = cost
	return d
}

func (d Definition[T]) withKey(name string, key func(T) string) Definition[T] {
	keys := map[string]func(T) string{}
	maps.Copy(keys, d.keyFuncs)
	keys[name], d.keyFuncs = key, keys
	return d
}

// defaults returns the definition's options, including those computed from the payloads.
func (d Definition[T]) defaults(payloads []T) optionFunc {
	return func(a *sqlCall) {
		combineOptions(d.options).apply(a)
		for name, key := range d.keyFuncs {
			keys := make([]string, len(payloads))
			for i, payload := range payloads {
				keys[i] = key(payload)
				a.hasDerivedKey = a.hasDerivedKey || name == "unique_key" && keys[i] != ""
			}
			if a.bulkCount > 0 {
				setKeys(name+"s", keys).apply(a)
			} else if keys[0] != "" {
				a.add(name, "text", keys[0])
			}
		}
		if d.costFunc == nil {
			return
		}
		costs := make([]int, len(payloads))
		for i, payload := range payloads {
			costs[i] = d.costFunc(payload)
		}
		if a.bulkCount > 0 {
			Costs(costs...).apply(a)
		} else {
			Cost(costs[0]).apply(a)
		}
	}
}

// buildCall prepares a call to one of the SQL functions that add jobs. The queue and payload
// arguments are added later.
func (d Definition[T]) buildCall(
	function string, payloads []T, options optionFunc,
) (*sqlCall, error) {
	if strings.HasSuffix(d.queue, "*") {
		return nil, fmt.Errorf("jobq: cannot enqueue job %q to the pattern %q: choose a queue "+
			"with WithQueue", d.name, d.queue)
	}
	bulkCount := 0
	if function == "enqueue_many" {
		bulkCount = len(payloads)
	}
	a, err := newCallWithOptions(function, bulkCount, d.defaults(payloads), options)
	if err != nil {
		return nil, err
	}
	if a.hasDerivedKey && !a.hasAny("on_conflict", "unique_for") {
		given, _ := newCallWithOptions(function, bulkCount, options)
		if !given.hasAny("unique_key", "unique_keys") {
			return nil, fmt.Errorf("jobq: job %q derives its unique key from the payload, so its "+
				"definition or this call must set OnConflict or UniqueFor. With ConflictKeep, a "+
				"duplicate is dropped, and the job that has the key may run without seeing your "+
				"transaction. With ConflictReplace, a job always runs after your commit, but "+
				"transactions that enqueue the same key wait for each other", d.name)
		}
	}
	if d.name != "" && function == "schedule" {
		a.add("job_name", "text", d.name)
	} else if d.name != "" {
		a.add("name", "text", d.name)
	}
	if _, hasKey := a.args["unique_key"]; bulkCount == 0 && !hasKey &&
		d.keyFuncs["unique_key"] != nil {
		// The key function returned "" for this job, so drop the options that require a unique key.
		for _, name := range []string{"on_conflict", "unique_for", "max_delay"} {
			delete(a.args, name)
		}
	}
	return a, nil
}

// BackoffFunc decides when a failed job is retried. It gets the number of attempts used and the
// handler's error. The count starts at 1, and again after each new workflow step.
//
// It returns [RetryIn] to choose the delay, [Discard] to give up and mark the job dead, or nil to
// use the queue's backoff. In each case, the job stores the handler's error.
//
// If a step fails, the function gets the step's error, and is not called again when the handler
// returns or wraps that error. If it gives up, the step returns a [*StepFailed].
//
// If it panics, returns any other error, or chooses a delay that is negative or over 100 years, the
// worker logs that and uses the queue's backoff. It must be safe for concurrent use.
type BackoffFunc func(attempt int, err error) error

// WithBackoff returns a copy of the definition with a custom retry strategy. The function is not
// called when a handler returns [RetryIn], [Snooze] or [Discard]. Timeouts and expired leases use
// the queue's backoff.
func (d Definition[T]) WithBackoff(backoff BackoffFunc) Definition[T] {
	d.backoff = backoff
	return d
}
