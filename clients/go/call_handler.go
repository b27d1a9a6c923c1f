package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
)

// callHandler runs the job's middleware and handler, and turns a panic into an error. The results
// are pointers so that it can also report runtime.Goexit. After a failure, it calls the backoff
// function.
func (r *jobRunner) callHandler(job *Job, result *[]byte, err *error) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			*err = panicError(p)
		} else if !returned {
			*err = errors.New(joinTruncated("the handler called runtime.Goexit or panic(nil)",
				string(debug.Stack())))
		} else if *err != nil && *err != errCommitted && job.runner != nil {
			*err = validateOutcome(job, *err)
		}
		if stepErr := job.stepError(); stepErr != nil && *err != errCommitted {
			*result, *err = nil, stepErr
		}
		if *err != nil && job.runner != nil {
			job.retryIn, job.noRetry = r.planRetry(job, *err)
		}
	}()
	if h := r.handlers.forJob(job); len(h.middleware) > 0 && job.runner != nil {
		*result, *err = h.runInMiddleware(job)
	} else {
		*result, *err = h.run(job.ctx, job)
	}
	if *err != nil {
		*err = ensureUnwrappable(*err)
	}
	returned = true
}

// ensureUnwrappable returns an error that errors.Is and errors.As can examine. That is err itself, unless
// its method Unwrap panics, as it usually does for a nil pointer.
func ensureUnwrappable(err error) (safe error) {
	defer func() {
		if p := recover(); p != nil {
			safe = fmt.Errorf("the handler returned a %T that cannot be unwrapped (%v): %s",
				err, p, errorText(err))
		}
	}()
	_ = errors.Is(err, errNotStarted) // no handler returns that one, so this visits the whole chain
	return err
}

// runInMiddleware gives the middleware a panic of the handler as an error.
func (h *handler) runInMiddleware(job *Job) (result []byte, err error) {
	err = runMiddleware(job.ctx, h.middleware, job, func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = panicError(p)
			}
		}()
		result, err = h.run(ctx, job)
		return err
	}, job.isFailure)
	return result, err
}

func panicError(p any) error {
	message := fmt.Sprint("panic: ", p)
	err, _ := p.(error)
	parts := prependSummary(summaryLine(message, rootCauses(err)), message)
	return errors.New(joinTruncated(append(parts, string(debug.Stack()))...))
}

// encodeResult returns a result as JSON, or nil if it cannot be encoded. The job's work is done, so
// this is no reason to repeat it.
func (r *jobRunner) encodeResult(job *Job, value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		job.log(r.log.Error, "completed, but its result could not be stored: "+err.Error())
		return nil
	}
	return text
}
