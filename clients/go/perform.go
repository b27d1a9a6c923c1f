package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// PerformOption configures [Perform]. A [Signals] map is also a PerformOption.
type PerformOption interface{ applyPerform(*performance) }

// performance holds the options of one call to Perform.
type performance struct {
	signals       []Signals
	before, after []func(*Job) error // called around the handler
}

type performOption func(*performance)

func (o performOption) applyPerform(p *performance) { o(p) }

// Signals maps signal names to payloads for [Perform]. Each payload satisfies one [Job.Suspend]
// call, and nil makes waits for that name time out. To send the same name repeatedly, pass several
// maps.
type Signals map[string]any

func (s Signals) applyPerform(p *performance) { p.signals = append(p.signals, s) }

// InitialCheckpoint starts the handler with this [Checkpoint], as if an earlier run had saved it.
// The default is none.
func InitialCheckpoint(value any) PerformOption {
	save := func(job *Job) error { return job.SaveCheckpoint(job.ctx, value) }
	return performOption(func(p *performance) { p.before = append(p.before, save) })
}

// LastCheckpoint stores the job's final [Checkpoint] in target, even if the handler fails. If there
// is none, it stores the zero value.
func LastCheckpoint[T any](target *T) PerformOption {
	read := func(job *Job) (err error) {
		*target, _, err = Checkpoint[T](job)
		return err
	}
	return performOption(func(p *performance) { p.after = append(p.after, read) })
}

// Perform calls a registered handler directly and returns its result as JSON, for unit tests. The
// worker does not need to run, and no database is needed. A transactional handler still uses its
// pool, and its writes are committed.
//
// Each call is a first attempt that runs all steps and child jobs. Middleware is skipped, and the
// handler receives ctx itself. [Job.Suspend] returns [ErrSuspended] unless [Signals] has an entry
// for it.
func Perform[T any](
	ctx context.Context, w *Worker, definition Definition[T], payload T, options ...PerformOption,
) (json.RawMessage, error) {
	value, err := writePayload(payload)
	if err != nil {
		return nil, err
	}
	if w.runner.handlers.byName[definition.name] == nil {
		return nil, errNoHandler(definition.name)
	}
	var p performance
	for _, o := range options {
		o.applyPerform(&p)
	}
	job := &Job{
		Queue: definition.queue, Name: definition.name, Attempt: 1, MaxAttempts: 1,
		Priority: defaultPriority, EnqueuedAt: time.Now(),
		payload: value, ctx: ctx, signals: p.signals, performer: w,
	}
	for _, prepare := range p.before {
		if err := prepare(job); err != nil {
			return nil, err
		}
	}
	var result []byte
	w.runner.callHandler(job, &result, &err)
	for _, inspect := range p.after {
		if readErr := inspect(job); readErr != nil {
			err = errors.Join(err, readErr)
		}
	}
	return result, err
}

func errNoHandler(name string) error {
	return errors.New("jobq: the worker has no handler for jobs named " + name)
}

// takeSignal is SuspendAny in Perform. It takes the first unread payload of one of the names. The
// wait is over if there is none, but one of them is nil.
func (j *Job) takeSignal(names []string, value any) (string, error) {
	end := ErrSuspended
	for i, some := range j.signals {
		for _, name := range names {
			sent, known := some[name]
			if sent == nil {
				if known {
					end = nil
				}
			} else if _, read := j.used().waits.LoadOrStore(fmt.Sprint(i, " ", name), true); !read {
				text, err := json.Marshal(sent)
				if err == nil && value != nil {
					err = json.Unmarshal(text, value)
				}
				return name, err
			}
		}
	}
	return "", end
}
