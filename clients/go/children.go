package jobq

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

const (
	// The children's IDs are saved as a step with this prefix, so that no other step can read them.
	childrenPrefix = "jobq.children:"

	// The errors of one call's children share this space, so that they can be saved.
	maxChildErrorsBytes = 65536
	minChildErrorBytes  = 100
)

// Child is a child job's outcome, as listed in [ChildFailed].
type Child struct {
	// The job ID.
	ID int64
	// How the child finished. This is never MemberWaiting.
	State MemberState
	// The handler's return value, if the job has completed. If it was dropped, Result is nil, so
	// json.Unmarshal fails.
	Result json.RawMessage
	// A *ResultDroppedError if the job has completed but its result could not be stored, or nil.
	ResultDropped error `json:"result_dropped,omitempty"`
	// The error message, if the child is dead. It is shortened if many children have failed.
	Error string
}

// ChildFailed is returned by [Run], [RunMany] and [ChildHandle.Result] when a child job finishes
// without completing.
//
// Once the handler goes on to another step, wait or checkpoint, the failure is saved, and every
// replay gets the same ChildFailed, even if the child has been retried. If the handler returns a
// saved failure, or if a child was discarded, the job is marked dead.
type ChildFailed struct {
	// The child jobs' name.
	Name string
	// Every child's outcome in payload order, including the results of those that completed.
	Children []Child

	isSaved     atomic.Bool // a retry would not change it
	discardedID string      // the ID of a child that was discarded, or ""
}

// Error describes the first child that did not complete.
func (e *ChildFailed) Error() string {
	var failed []Child
	for _, child := range e.Children {
		if child.State != MemberCompleted {
			failed = append(failed, child)
		}
	}
	text := fmt.Sprintf("child %d (%s) is %s", failed[0].ID, e.Name, failed[0].State)
	if reason, _, _ := strings.Cut(failed[0].Error, "\n"); reason != "" {
		text += ": " + reason
	}
	if len(failed) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(failed)-1)
	}
	return text
}

// keyTakenError wraps the server's error for a child job whose unique key is taken.
type keyTakenError struct{ error }

func (e *keyTakenError) Unwrap() error { return e.error }

// notRetriedHint says what to do about a parent that dies of this error because only a person can
// fix its child jobs. It returns "" for any other error.
func notRetriedHint(err error) string {
	for _, leaf := range leafErrors(err) {
		if is[*keyTakenError](leaf) {
			return "This job is not retried. Change the key, or let the job that has it finish, " +
				"and then retry this one."
		}
		failed, ok := leaf.(*ChildFailed)
		if ok && failed.discardedID != "" && !failed.isSaved.Load() {
			return "This job is not retried, because child job " + failed.discardedID +
				" was discarded. Fix the cause, and retry that job before this one."
		}
	}
	return ""
}

// Run runs one child job and waits for its result. See [RunMany] for details.
func Run[R, T any](ctx context.Context, job *Job, step string, child Definition[T], payload T,
	options ...ChildOption) (result R, err error) {
	results, err := RunMany[R](ctx, job, step, child, []T{payload}, options...)
	if err == nil {
		result = results[0]
	}
	return result, err
}

// RunMany runs one child job per payload in parallel, and waits for all of them.
//
// The children are enqueued only once, as a named step, and are cancelled if the parent is. While
// they run, RunMany returns [ErrSuspended], as [Job.Suspend] does. The handler then runs again from
// the top. In a transactional handler, RunMany marks the job dead.
//
// It returns the children's results in payload order. It returns an error if any child did not
// complete, once all have finished. That error is a [*ChildFailed], and the other children's
// results are still returned.
//
// A child whose result cannot be stored is dead, except under jobq-run. There it completes, and
// RunMany returns [ErrResultDropped], which marks the job dead if the handler returns it.
func RunMany[R, T any](ctx context.Context, job *Job, step string, child Definition[T],
	payloads []T,
	options ...ChildOption) ([]R, error) {
	name, err := job.qualifyName(ctx, step)
	if err != nil {
		return nil, err
	}
	step = childrenPrefix + name
	children, err := job.childOutcomes(ctx, step, child.name,
		func() error {
			err := job.useName(job.usedNames(), name)
			if _, spawned := job.store.findStep(step); spawned && err == nil {
				return job.checkWaitReplay(ctx, name)
			}
			return err
		},
		func() ([]Child, error) {
			if _, spawned := job.store.findStep(step); spawned {
				return job.store.awaitChildren(step, child.queue)
			}
			return job.store.runChildren(ctx, step, child.childJobs(payloads, options))
		})
	if children == nil && err != nil {
		return nil, err
	}
	results := make([]R, len(children))
	for i, info := range children {
		if err := info.decodeResult(&results[i]); err != nil {
			return nil, err
		}
	}
	return results, err
}

// decodeResult leaves target unchanged unless the child has completed with a result.
func (c Child) decodeResult(target any) error {
	if c.State != MemberCompleted {
		return nil
	}
	if c.ResultDropped != nil { // a retry would read the same result
		return fmt.Errorf("%w%.0w", c.ResultDropped, Discard(c.ResultDropped.Error()))
	}
	if err := decodeValue("result", pgjson.Coalesce(c.Result, []byte("null")), target); err != nil {
		return fmt.Errorf("cannot decode the result of child %d: %w", c.ID, err)
	}
	return nil
}

// ChildHandle is a child job that [Start] has enqueued. R is the type of its result.
type ChildHandle[R any] struct {
	job               *Job
	step, name, queue string
	isStale           bool                          // Start was replayed after the checkpoint had moved on
	finished          atomic.Pointer[finishedChild] // nil until Result has seen the child finish
}

type finishedChild struct {
	Child
	err error
}

// Start enqueues one child job as a named step, without waiting for it. R is the type of the
// child's result.
//
// To run different jobs in parallel, start them all, and then call each [ChildHandle.Result] in
// turn. The child is cancelled if the parent is, but keeps running if the parent completes or
// fails. If the child cannot be enqueued, Start returns an error, which fails the attempt.
func Start[R, T any](ctx context.Context, job *Job, step string, child Definition[T], payload T,
	options ...ChildOption) (*ChildHandle[R], error) {
	handle := &ChildHandle[R]{job: job, name: child.name, queue: child.queue}
	err := job.namedStep(ctx, step, func(ctx context.Context, name string) error {
		if err := job.checkOutsideLimitedStep(ctx); err != nil {
			return err
		}
		handle.step = childrenPrefix + name
		if _, spawned := job.store.findStep(handle.step); spawned {
			handle.isStale = job.hasMovedOn(ctx)
			return nil
		}
		tx := job.tx.Load()
		if err := job.goOn(tx); err != nil {
			return err
		}
		return job.store.startChildren(ctx, tx, handle.step, child.childJobs([]T{payload}, options))
	})
	if err != nil {
		return nil, err
	}
	return handle, nil
}

// Result waits for the child job, and returns its result.
//
// While the child runs, Result returns [ErrSuspended], as [Run] does. A job can wait for only one
// thing at a time, so do not call it from parallel goroutines. It returns a [*ChildFailed] if the
// child did not complete, and [ErrResultDropped] as [RunMany] does. In a transactional handler, it
// marks the job dead.
func (h *ChildHandle[R]) Result(ctx context.Context) (result R, err error) {
	child := h.finished.Load()
	if child == nil {
		// A step's outer context would make the wait block on that step.
		if _, err := h.job.qualifyName(ctx, ""); err != nil {
			return result, err
		}
		children, err := h.job.childOutcomes(ctx, h.step, h.name,
			func() error {
				if h.isStale {
					return h.job.refuseReplay(strings.TrimPrefix(h.step, childrenPrefix))
				}
				return nil
			},
			func() ([]Child, error) { return h.job.store.awaitChildren(h.step, h.queue) })
		if children == nil {
			return result, err
		}
		child = &finishedChild{children[0], err}
		h.finished.Store(child)
	}
	if child.err != nil {
		return result, child.err
	}
	err = child.decodeResult(&result)
	return result, err
}

// childOutcomes returns the outcomes of the children that are saved under this step name, along
// with a ChildFailed if any did not complete. It calls onBegin once the wait may start, and then
// wait, unless the children finished in an earlier run.
func (j *Job) childOutcomes(ctx context.Context, step, childName string, onBegin func() error,
	wait func() ([]Child, error)) (children []Child, err error) {
	var saved []failedChild
	var discardedID string
	find := func() (_ bool, err error) {
		if err = j.checkNotTransactional(); err != nil {
			return false, err
		}
		if err = onBegin(); err != nil {
			return false, err
		}
		if stored, ok := j.store.findStep(failurePrefix + step); ok {
			_ = json.Unmarshal(stored, &saved)
		}
		if children, err = j.store.findChildren(step, saved); err == nil {
			discardedID, err = j.onChildrenFinished(children, saved != nil)
		}
		return children != nil, err
	}
	send := func() (err error) {
		if children, err = wait(); err == nil {
			discardedID, err = j.onChildrenFinished(children, saved != nil)
		}
		return err
	}
	if err := j.checkedWait(ctx, find, send); err != nil {
		return nil, err
	}
	for i, child := range children {
		children[i].Result, children[i].ResultDropped = splitResult(child.ID, child.Result)
	}
	failure, failed := finalFailure{name: step}, saved
	if saved == nil {
		if failed = failedChildren(children); failed == nil {
			return children, nil
		}
		failure.unsaved = failed
	}
	childFailed := &ChildFailed{Name: childName, Children: withFailures(children, failed)}
	childFailed.discardedID = discardedID
	childFailed.isSaved.Store(saved != nil)
	failure.err = childFailed
	return childFailed.Children, j.usedNames().failures.add(failure)
}

// onChildrenFinished returns the ID of a discarded child, unless the call's failure is saved and
// therefore final anyway.
func (j *Job) onChildrenFinished(children []Child, isSaved bool) (discardedID string, err error) {
	var dead []int64
	for _, child := range children {
		j.onReached("job " + strconv.FormatInt(child.ID, 10))
		if child.State == MemberDead {
			dead = append(dead, child.ID)
		}
	}
	if dead == nil || isSaved {
		return "", nil
	}
	return j.store.findDiscarded(dead)
}

// failedChild is the form in which a child that did not complete is saved.
type failedChild struct {
	ID    int64       `json:"id,string"`
	State MemberState `json:"state"`
	Error *string     `json:"error"`
}

func failedChildren(children []Child) (failed []failedChild) {
	for _, child := range children {
		if child.State != MemberCompleted {
			failed = append(failed, failedChild{child.ID, child.State, &child.Error})
		}
	}
	for i, child := range failed {
		share := max(maxChildErrorsBytes/len(failed), minChildErrorBytes)
		text := errtext.JoinWithin(share, *child.Error)
		if failed[i].Error = &text; text == "" {
			failed[i].Error = nil
		}
	}
	return failed
}

// withFailures replaces the children's current outcomes with these failures.
func withFailures(children []Child, failed []failedChild) []Child {
	byID := map[int64]failedChild{}
	for _, child := range failed {
		byID[child.ID] = child
	}
	for i, child := range children {
		if failure, ok := byID[child.ID]; ok {
			if children[i] = (Child{ID: child.ID, State: failure.State}); failure.Error != nil {
				children[i].Error = *failure.Error
			}
		}
	}
	return children
}

func (d Definition[T]) childJobs(payloads []T, options []ChildOption) childJobs {
	return childJobs{
		name: d.name, queue: d.queue, count: len(payloads),
		payload: func(i int) (json.RawMessage, error) { return pgjson.EncodePayload(payloads[i]) },
		validate: func() error {
			for _, payload := range payloads {
				_, err := d.buildCall("enqueue", []T{payload}, combineOptions(options))
				if err != nil {
					return err
				}
			}
			return nil
		},
		serialize: func(ctx context.Context, send func([]byte) error) error {
			return d.serializeChildren(ctx, payloads, options, send)
		},
	}
}

// serializeChildren builds the "jobs" argument for jobq.spawn and passes it to send, which runs
// inside the enqueue middleware.
func (d Definition[T]) serializeChildren(ctx context.Context, payloads []T, options []ChildOption,
	send func([]byte) error) error {
	calls, jobs := make([]*sqlCall, len(payloads)), make([]*NewJob, len(payloads))
	for i, payload := range payloads {
		a, err := d.buildCall("enqueue", []T{payload}, combineOptions(options))
		if err != nil {
			return err
		}
		calls[i], jobs[i] = a, &NewJob{Name: d.name, Queue: d.queue, Headers: a.headers}
		if jobs[i].Payload, err = pgjson.EncodePayload(payload); err != nil {
			return err
		}
	}
	return d.runEnqueueMiddleware(ctx, jobs, func(context.Context) error {
		elements := make([]map[string]any, len(jobs))
		for i, job := range jobs {
			elements[i] = calls[i].encodeJobOptions(job.Headers)
			elements[i]["queue"], elements[i]["payload"] = d.queue, job.Payload
		}
		text, err := pgjson.Encode("children", elements)
		if err != nil {
			return fmt.Errorf("jobq: the child jobs are not JSON-serializable: %w", err)
		}
		return send(text)
	})
}
