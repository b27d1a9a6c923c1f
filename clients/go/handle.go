package jobq

import (
	"context"
	"fmt"
	"reflect"
	"slices"
)

// Handle registers the handler for a job definition. It serves only the definition's queue, which
// can be a pattern such as "tenant_*". The definition's [MaxAttempts] and [Timeout] apply to every
// job that has none of its own, whoever enqueued it.
//
// The handler's return value is stored as the job's result. If the handler returns an error, the
// attempt fails, and the job is retried with backoff until it runs out of attempts. To choose
// another outcome, return [Snooze], [RetryIn] or [Discard], as either the error or the result. A
// job can run more than once, for example after a crash, so make the handler idempotent.
//
// If the result is too large or would lose data as JSON, the job still completes, and whoever reads
// the result gets [ErrResultDropped]. A child job is marked dead instead, and so is a batch member
// whose result is too large.
//
// A panic also fails the attempt. Pass ctx to anything that can block: it is cancelled when the
// handler should stop, and [Job.Reason] says why. If the job has a timeout, ctx has its deadline,
// and reports context.DeadlineExceeded once that has passed.
//
// Call Handle before [Worker.Run]. It panics if fn is nil, or if the worker already has a handler
// for this name and queue.
func Handle[T any](w *Worker, definition Definition[T],
	fn func(ctx context.Context, payload T, job *Job) (any, error)) {
	panicIfNil(definition.name, "handler", fn)
	register(w, definition, func(ctx context.Context, payload T, job *Job, _ jobHost) (any, error) {
		job.hasEffects.Store(true)
		return job.callHandler(ctx, func() (any, error) { return fn(ctx, payload, job) })
	})
}

// register adds a handler to the worker. fn must call the application through job.callHandler.
func register[T any](w *Worker, definition Definition[T],
	fn func(ctx context.Context, payload T, job *Job, host jobHost) (any, error)) {
	if !w.slots.hasQueue(definition.queue) {
		w.config.log.Warn(fmt.Sprintf(
			"job %q has a handler, but this worker does not process its queue: add %q to the "+
				"worker's queues",
			definition.name, definition.queue))
	}
	run := func(ctx context.Context, job *Job, host jobHost) ([]byte, error) {
		var payload T
		if err := decodeValue("payload", job.payload, &payload); err != nil {
			return nil, fmt.Errorf("cannot decode the payload into the handler's payload type: "+
				"%w. Change the type or the code that enqueues the job so that they match", err)
		}
		value, err := fn(ctx, payload, job, host)
		if err != nil {
			return nil, err
		}
		return job.encodeResult(w.config.log, value)
	}
	w.runner.handlers.add(definition.queue, definition.name, &handler{
		run:        run,
		middleware: slices.Concat(w.config.middleware, definition.aroundJob),
		backoff:    definition.backoff,
		limits:     limitsOf(definition.options),
		definition: definition,
	})
}

// panicIfNil panics if a required argument is nil, which would otherwise fail every job.
func panicIfNil(jobName, argument string, value any) {
	v := reflect.ValueOf(value)
	if value == nil || (v.Kind() == reflect.Func || v.Kind() == reflect.Pointer) && v.IsNil() {
		panic(fmt.Sprintf("jobq: the %s for jobs named %q is nil", argument, jobName))
	}
}
