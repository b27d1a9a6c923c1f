package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"jobq/internal/pgjson"
)

// testStore is the jobStore for Perform. It has no earlier runs, and stores nothing.
type testStore struct {
	job         *Job
	worker      *Worker // provides the handlers for child jobs
	signals     []Signals
	readSignals sync.Map // keyed by the index in signals and the name
	started     sync.Map // maps a step to its children's outcomes
	definition  roundEncoder
	nextPayload []byte // set by continueAsNew; protected by the job's mu
}

func (*testStore) findStep(string) (json.RawMessage, bool)             { return nil, false }
func (*testStore) findWait(string) (_ waitResult, _ bool, _ error)     { return }
func (*testStore) findChildren(string, []failedChild) ([]Child, error) { return nil, nil }
func (*testStore) findDiscarded([]int64) (string, error)               { return "", nil }
func (*testStore) wouldRetry(context.Context, error) bool              { return false }
func (*testStore) saveStep(*jobTransaction, string, []byte) error      { return nil }
func (*testStore) hasStepCheckpoint() bool                             { return false }
func (*testStore) joinChunk(any) (any, bool)                           { return nil, false }
func (*testStore) onClosedPool(_ *poolMonitor, err error) error        { return err }
func (*testStore) checkCanWait() error                                 { return nil }
func (*testStore) isStopping() bool                                    { return false }
func (*testStore) siblings() []*lifecycle                              { return nil }
func (*testStore) onConcurrentWaits()                                  {}
func (*testStore) progress([]byte)                                     {}
func (*testStore) log([]byte)                                          {}
func (*testStore) setCost(int)                                         {}

func (*testStore) saveCheckpoint(*jobTransaction, string, []byte) (bool, error) {
	return false, nil
}

// startStep needs no count from earlier runs, and no step is called again after its last start.
func (*testStore) startStep(_ *jobTransaction, _ string, starts, maxAttempts int) (string, error) {
	if starts < maxAttempts {
		return startOK, nil
	}
	return startLast, nil
}

// suspend consumes the first unread signal that matches one of the names. If there is none, it
// simulates a timeout if the wait is already due or any name maps to nil, and otherwise a
// suspension.
func (s *testStore) suspend(_ string, names []string, timeout time.Duration) (waitResult, error) {
	isDue := timeout < 0
	for i, signals := range s.signals {
		for _, name := range names {
			if payload, known := signals[name]; payload == nil {
				isDue = isDue || known
			} else if _, isRead := s.readSignals.LoadOrStore([2]any{i, name}, true); !isRead {
				text, err := pgjson.Encode("", map[string]any{"name": name, "payload": payload})
				return waitResult{Payload: pgjson.AsStored(text)}, err
			}
		}
	}
	if isDue {
		return waitResult{Status: statusTimeout}, nil
	}
	return waitResult{Status: statusSuspended}, nil
}

func (s *testStore) continueAsNew(_ context.Context, payload any, _ string) error {
	value, err := s.definition.encodeRound(payload)
	if err != nil {
		return err
	}
	s.job.mu.Lock()
	s.nextPayload = value
	s.job.mu.Unlock()
	return s.job.checkSuspended(statusSuspended)
}

// unreadSignals returns the signals for the next round.
func (s *testStore) unreadSignals() (unread []Signals) {
	for i, signals := range s.signals {
		signals = maps.Clone(signals)
		maps.DeleteFunc(signals, func(name string, _ any) bool {
			_, isRead := s.readSignals.Load([2]any{i, name})
			return isRead
		})
		unread = append(unread, signals)
	}
	return unread
}

func (s *testStore) startChildren(
	ctx context.Context, _ *jobTransaction, step string, jobs childJobs,
) error {
	children, err := s.runChildren(ctx, step, jobs)
	s.started.Store(step, children)
	return err
}

func (s *testStore) awaitChildren(step, _ string) ([]Child, error) {
	children, _ := s.started.Load(step)
	return slices.Clone(children.([]Child)), nil
}

// runChildren runs the children sequentially, without retries.
func (s *testStore) runChildren(
	ctx context.Context, _ string, jobs childJobs,
) (children []Child, err error) {
	if err := jobs.validate(); err != nil {
		return nil, err
	}
	if _, err := s.worker.runner.handlers.require(jobs.queue, jobs.name); err != nil {
		return nil, err
	}
	asChild := performConfig{signals: s.signals, isChild: true}
	for i := range jobs.count {
		child := Child{ID: int64(i), State: MemberCompleted}
		payload, err := jobs.payload(i)
		if err == nil {
			child.Result, err = performRaw(ctx, s.worker, jobs.queue, jobs.name, payload, asChild)
		}
		child.Result = pgjson.AsStored(pgjson.Coalesce(child.Result, []byte("null")))
		if errors.Is(err, ErrSuspended) {
			return nil, s.job.checkSuspended(statusSuspended)
		} else if err != nil {
			child = Child{ID: child.ID, State: MemberDead, Error: err.Error()}
		}
		children = append(children, child)
	}
	return children, nil
}

func (*testStore) runTransaction(_ *txPool, tries func() (any, error)) (any, error) {
	return tries()
}

func (s *testStore) enterTransaction(tx *jobTransaction) error {
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	s.nextPayload = nil
	return s.job.enterTransaction(tx)
}

func (s *testStore) finishTransaction(
	_ context.Context, _ DB, _ any, err error,
) (RunOutcome, error) {
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	return s.job.transactionOutcome(err)
}

func (s *testStore) leaveTransaction(committed RunOutcome, outer *jobTransaction) {
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	s.job.leaveTransaction(committed, outer)
}
