package jobq

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
)

// callHandler runs the job's middleware and handler, converting a panic into an error. If the
// handler fails, it also calls the backoff function. The result and error are stored through
// pointers so that they are set even if the handler calls runtime.Goexit. inspectStack relies on
// this method's name.
func (r *jobRunner) callHandler(job *Job, result *[]byte, err *error) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			*err = panicError(p)
		} else if !returned {
			*err = errors.New(joinTruncated("the handler called runtime.Goexit or panic(nil)",
				string(debug.Stack())))
		} else if *err != nil && job.runner != nil {
			*err = validateOutcome(job, *err)
		}
		if fatalErr := job.fatalError(); fatalErr != nil {
			*result, *err = nil, fatalErr
		}
		// A timeout uses the queue's backoff, because the server may fail that attempt by itself.
		if *err != nil && job.runner != nil && job.settleError(*err) == RunFailed {
			job.retryPlan = job.planRetry(*err)
		}
	}()
	if h := r.handlers.forJob(job); len(h.middleware) > 0 && job.runner != nil {
		*result, *err = h.runInMiddleware(job)
	} else {
		*result, *err = h.run(job.ctx, job)
	}
	if *err != nil {
		*err = job.originalError(ensureUnwrappable(*err)) // middleware can have steps too
	}
	returned = true
}

// ensureUnwrappable returns an error that is safe to pass to errors.Is and errors.As. It returns
// err unchanged unless one of its methods panics, which typically happens with a typed nil pointer.
func ensureUnwrappable(err error) (safe error) {
	defer func() {
		if p := recover(); p != nil {
			safe = fmt.Errorf("the handler returned a %T that cannot be unwrapped (%v): %s",
				err, p, errorText(err))
		}
	}()
	_ = errors.Is(err, errNotStarted) // never matches, so this unwraps the whole chain
	_, _ = asOutcome(err)
	return err
}

// runInMiddleware runs the handler inside its middleware chain. If the handler panics, the
// middleware sees an ordinary error.
func (h *handler) runInMiddleware(job *Job) (result []byte, err error) {
	run := func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = panicError(p)
			}
		}()
		result, err = h.run(job.insideHandler(ctx), job)
		if err == nil && job.settleError(nil) == RunTimeout {
			return abortErrors[AbortTimeout]
		}
		return err
	}
	err = runMiddleware(job.outsideHandler(job.ctx), h.middleware, job, run, job.isFailure)
	return result, err
}

func panicError(p any) error {
	message := fmt.Sprint("panic: ", p)
	err, _ := p.(error)
	parts := prependSummary(summaryLine(message, rootCauses(err)), message)
	return errors.New(joinTruncated(append(parts, string(debug.Stack()))...))
}
