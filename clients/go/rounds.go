package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"jobq/internal/pgjson"
)

var errNotContinued = errors.New("the handler called ContinueAsNew, but returned as if the job " +
	"were complete: return the error from ContinueAsNew")

// ContinueAsNew ends this round of the job, and starts the handler again with a new payload and no
// steps, waits or checkpoint. Use it in a workflow that would otherwise reach the limit of 1,000
// steps or signals.
//
// It always returns an error, which the handler must return. On success, that is [ErrSuspended], as
// for [Job.Suspend]. The job keeps its ID, unique key, unread signals and log, and gets all of its
// attempts back. Unfinished child jobs keep running. A job that has been cancelled finishes
// instead.
//
// The payload must have the type that the job's [Definition] declares, or the attempt fails. It is
// encoded as in [Definition.Enqueue], and passes through the definition's enqueue middleware. The
// next round can start at once, unless you pass [Delay].
func (j *Job) ContinueAsNew(ctx context.Context, payload any, options ...ContinueOption) error {
	j.mustContinue.Store(true)
	// A step's outer context would make the wait block on that step.
	if _, err := j.qualifyName(ctx, ""); err != nil {
		return err
	}
	call := newSQLCall("continue_as_new")
	combineOptions(options).apply(call)
	return j.checkedWait(ctx,
		func() (bool, error) { return false, nil },
		func() error { return j.store.continueAsNew(ctx, payload, call.args["delay"].value) })
}

// IdempotencyKey returns a key for deduplicating side effects, which is the same in every attempt.
// It is the job ID, followed from the second round on by "r" and the round, as in "42r2".
func (j *Job) IdempotencyKey() string {
	if j.Round > 1 {
		return fmt.Sprintf("%dr%d", j.ID, j.Round)
	}
	return fmt.Sprint(j.ID)
}

// roundEncoder is the part of a Definition that prepares a job's next round, whatever its payload
// type.
type roundEncoder interface {
	encodeRound(payload any) (json.RawMessage, error)
	// sendRound calls send inside the enqueue middleware. The headers are nil if there is no
	// middleware that could have changed them.
	sendRound(ctx context.Context, job *Job, payload json.RawMessage,
		send func(payload, headers []byte) error) error
}

// encodeRound accepts any value that is assignable to T.
func (d Definition[T]) encodeRound(payload any) (json.RawMessage, error) {
	var typed T
	target, given := reflect.ValueOf(&typed).Elem(), reflect.ValueOf(payload)
	switch kind := target.Kind(); {
	case payload != nil && given.Type().AssignableTo(target.Type()):
		target.Set(given)
	case payload != nil || kind != reflect.Pointer && kind != reflect.Map &&
		kind != reflect.Slice && kind != reflect.Interface:
		return nil, fmt.Errorf("jobq: ContinueAsNew got a payload of type %T, but job %q is "+
			"defined with type %s", payload, d.name, target.Type())
	}
	return pgjson.EncodePayload(typed)
}

func (d Definition[T]) sendRound(ctx context.Context, job *Job, payload json.RawMessage,
	send func(payload, headers []byte) error) error {
	if len(d.aroundEnqueue) == 0 {
		return send(payload, nil)
	}
	next := &NewJob{Name: job.Name, Queue: job.Queue, Payload: payload}
	decoder := json.NewDecoder(bytes.NewReader(job.Headers()))
	decoder.UseNumber() // a float64 would round large integers
	if err := decoder.Decode(&next.Headers); err != nil {
		return err
	}
	return d.runEnqueueMiddleware(ctx, []*NewJob{next}, func(context.Context) (err error) {
		var headers []byte
		if len(next.Headers) > 0 {
			if headers, err = pgjson.Encode("headers", next.Headers); err != nil {
				return fmt.Errorf("jobq: the headers are not JSON-serializable: %w", err)
			}
		} else if job.headers != nil {
			headers = []byte("{}")
		}
		return send(next.Payload, headers)
	})
}
