package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

// PerformOption configures [Perform]. A [Signals] map is also a PerformOption.
type PerformOption interface{ applyPerform(*performConfig) }

// performConfig holds the options of one call to Perform.
type performConfig struct {
	signals                 []Signals
	isChild                 bool
	beforeHooks, afterHooks []func(*Job) error // called around the handler
}

type performOption func(*performConfig)

func (o performOption) applyPerform(p *performConfig) { o(p) }

// Signals maps signal names to payloads for [Perform]. Each payload satisfies one [Job.Suspend]
// call, and nil makes waits for that name time out. To send the same name repeatedly, pass several
// maps.
type Signals map[string]any

func (s Signals) applyPerform(p *performConfig) { p.signals = append(p.signals, s) }

// InitialCheckpoint starts the handler with this [Checkpoint], as if an earlier run had saved it.
// The default is none.
func InitialCheckpoint(value any) PerformOption {
	save := func(job *Job) error { return job.SaveCheckpoint(job.ctx, value) }
	return performOption(func(p *performConfig) { p.beforeHooks = append(p.beforeHooks, save) })
}

// LastCheckpoint stores the job's final [Checkpoint] in target, even if the handler fails. If there
// is none, it stores the zero value.
func LastCheckpoint[T any](target *T) PerformOption {
	read := func(job *Job) (err error) {
		*target, _, err = Checkpoint[T](job)
		return err
	}
	return performOption(func(p *performConfig) { p.afterHooks = append(p.afterHooks, read) })
}

// Perform calls a registered handler directly and returns its result as JSON, for unit tests. The
// worker does not need to run, and no database is needed. A transactional handler still uses its
// pool, and its writes are committed.
//
// Each call is a job's only attempt, and runs all steps and child jobs. It never replays or
// retries, so every error in a step becomes a [*StepFailed]. To test retries, use [Worker.RunAll].
//
// Middleware is skipped, and the handler receives ctx itself. [Job.Suspend] returns [ErrSuspended]
// unless [Signals] has an entry for it. Once ctx is cancelled, no further step starts. If a worker
// would drop the result because it cannot be encoded, Perform returns [ErrResultDropped].
func Perform[T any](
	ctx context.Context, w *Worker, definition Definition[T], payload T, options ...PerformOption,
) (json.RawMessage, error) {
	result, err := performRaw(ctx, w, definition, payload, options...)
	if err != nil {
		return result, err
	}
	return splitResult(0, result)
}

// performRaw is like Perform, but returns the result that a worker would store.
func performRaw[T any](
	ctx context.Context, w *Worker, definition Definition[T], payload T, options ...PerformOption,
) ([]byte, error) {
	value, err := encodePayload(payload)
	if err != nil {
		return nil, err
	}
	if !w.runner.handlers.has(definition.queue, definition.name) {
		return nil, noHandlerError(definition.name)
	}
	var p performConfig
	for _, o := range options {
		o.applyPerform(&p)
	}
	job := &Job{
		Queue: definition.queue, Name: definition.name, Attempt: 1, MaxAttempts: 1,
		Priority: defaultPriority, EnqueuedAt: time.Now(),
		payload: asStored(value), signals: p.signals, isChild: p.isChild, performWorker: w,
		lifecycle: lifecycle{mu: &sync.Mutex{}, ctx: ctx, attemptLimit: 1},
	}
	job.attemptsUsed.Store(1)
	for _, prepare := range p.beforeHooks {
		if err := prepare(job); err != nil {
			return nil, err
		}
	}
	var result []byte
	w.runner.callHandler(job, &result, &err)
	job.mu.Lock()
	if job.end(job.settle(err)); err == nil && job.outcome == RunSuspended {
		result, err = nil, ErrSuspended
	}
	job.mu.Unlock()
	for _, inspect := range p.afterHooks {
		if readErr := inspect(job); readErr != nil {
			err = errors.Join(err, readErr)
		}
	}
	return result, err
}

func noHandlerError(name string) error {
	return errors.New("jobq: the worker has no handler for jobs named " + name)
}

// takeSignal implements SuspendAny under Perform. It consumes the first unread signal that matches
// one of the names. If there is none, it simulates a timeout if the wait is already due or any name
// maps to nil, and otherwise a suspension.
func (j *Job) takeSignal(names []string, isDue bool) (operationResponse, error) {
	status, read := statusSuspended, j.usedNames().waits
	if isDue {
		status = statusTimeout
	}
	for i, signals := range j.signals {
		for _, name := range names {
			payload, known := signals[name]
			if key := fmt.Sprint(i, "\x00", name); payload != nil && !read[key] {
				read[key] = true
				text, err := encodeValue("", map[string]any{"name": name, "payload": payload})
				return operationResponse{value: asStored(text)}, err
			}
			if payload == nil && known {
				status = statusTimeout
			}
		}
	}
	return operationResponse{status: status}, nil
}

// performChildren implements RunMany and Start under Perform. It runs the children sequentially,
// without retries.
func (d Definition[T]) performChildren(
	ctx context.Context, parent *Job, payloads []T,
) (children []Child, err error) {
	if !parent.performWorker.runner.handlers.has(d.queue, d.name) {
		return nil, noHandlerError(d.name)
	}
	asChild := performOption(func(p *performConfig) { p.signals, p.isChild = parent.signals, true })
	for i, payload := range payloads {
		child := Child{ID: int64(i), State: MemberCompleted}
		result, err := performRaw(ctx, parent.performWorker, d, payload, asChild)
		child.Result = asStored(coalesce(result, []byte("null")))
		if errors.Is(err, ErrSuspended) {
			return nil, parent.checkSuspended(statusSuspended)
		} else if err != nil {
			child = Child{ID: child.ID, State: MemberDead, Error: err.Error()}
		}
		children = append(children, child)
	}
	return children, nil
}
