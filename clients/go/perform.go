package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"jobq/internal/pgjson"
)

const maxPerformRounds = 1000

// PerformOption configures [Perform]. A [Signals] map is also a PerformOption.
type PerformOption interface{ applyPerform(*performConfig) }

// performConfig holds the options of one call to Perform.
type performConfig struct {
	signals                 []Signals
	isChild                 bool
	earlierRounds           int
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
// If the handler uses checkpoints in steps, the first step to ask gets it. The default is none.
func InitialCheckpoint(value any) PerformOption {
	save := func(job *Job) error {
		text, err := encodeCheckpoint(value)
		job.onCheckpointSaved(checkpointStep, text)
		return err
	}
	return performOption(func(p *performConfig) { p.beforeHooks = append(p.beforeHooks, save) })
}

// LastCheckpoint stores the checkpoint that the handler or any step saved last in target, even if
// the handler fails. If there is none, it stores the zero value.
func LastCheckpoint[T any](target *T) PerformOption {
	read := func(job *Job) (err error) {
		*target, _, err = decodeCheckpoint[T](job.saved().latest)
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
// After [Job.ContinueAsNew], the next round runs at once, with the signals that are still unread.
// Perform returns the last round's result, or an error if the job is still going after 1,000 rounds.
//
// Middleware is skipped, and the handler receives ctx itself. [Job.Suspend] returns [ErrSuspended]
// unless [Signals] has an entry for it. Once ctx is cancelled, no further step starts. If a worker
// would drop the result because it cannot be encoded, Perform returns [ErrResultDropped].
func Perform[T any](
	ctx context.Context, w *Worker, definition Definition[T], payload T, options ...PerformOption,
) (json.RawMessage, error) {
	value, err := pgjson.EncodePayload(payload)
	if err != nil {
		return nil, err
	}
	var p performConfig
	for _, o := range options {
		o.applyPerform(&p)
	}
	result, err := performRaw(ctx, w, definition.queue, definition.name, value, p)
	if err != nil {
		return result, err
	}
	return splitResult(0, result)
}

// performRaw is like Perform, but takes JSON, and returns the result that a worker would store.
func performRaw(
	ctx context.Context, w *Worker, queue, name string, payload []byte, p performConfig,
) (result []byte, err error) {
	h, err := w.runner.handlers.require(queue, name)
	if err != nil {
		return nil, err
	}
	job := &Job{
		Queue: queue, Name: name, Round: p.earlierRounds + 1, Attempt: 1, MaxAttempts: 1,
		Priority: defaultPriority, EnqueuedAt: time.Now(),
		payload: pgjson.AsStored(payload), isChild: p.isChild, logger: w.config.log,
		lifecycle: lifecycle{mu: &sync.Mutex{}, ctx: ctx, attemptLimit: 1},
	}
	store := &testStore{job: job, worker: w, signals: p.signals, definition: h.definition}
	job.store = store
	job.attemptsUsed.Store(1)
	for _, prepare := range p.beforeHooks {
		if err := prepare(job); err != nil {
			return nil, err
		}
	}
	job.invoke(&result, &err, func() ([]byte, error) { return h.run(ctx, job, store) })
	job.mu.Lock()
	if job.end(job.settle(err)); err == nil && job.outcome == RunSuspended {
		result, err = nil, ErrSuspended
	}
	next, hasContinued := store.nextPayload, store.nextPayload != nil && job.outcome == RunSuspended
	job.mu.Unlock()
	if hasContinued && job.Round < maxPerformRounds {
		p.signals, p.beforeHooks, p.earlierRounds = store.unreadSignals(), nil, job.Round
		return performRaw(ctx, w, queue, name, next, p)
	} else if hasContinued {
		err = fmt.Errorf("jobq: job %q is still continuing as new after %d rounds: give it a "+
			"reason to return. If it waits in each round, use RunAll", name, job.Round)
	}
	for _, inspect := range p.afterHooks {
		if readErr := inspect(job); readErr != nil {
			err = errors.Join(err, readErr)
		}
	}
	return result, err
}

// require is like find, but returns an error if there is no handler.
func (h handlerRegistry) require(queue, name string) (*handler, error) {
	if entry := h.find(queue, name); entry != nil {
		return entry, nil
	}
	problem := h.describeMissing(&Job{Queue: queue, Name: name})
	return nil, errors.New("jobq: the worker has " + problem)
}
