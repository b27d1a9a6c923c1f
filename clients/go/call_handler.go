package jobq

import (
	"context"
	"errors"
	"runtime/debug"

	"jobq/internal/errtext"
)

// runHandler runs the job's middleware and handler, as described for invoke. If the handler fails,
// it also calls the backoff function.
func (j *jobRun) runHandler(result *[]byte, err *error) {
	defer func() {
		if *err == nil {
			return
		}
		// A timeout uses the queue's backoff, because the server may fail that attempt by itself.
		if *err = validateOutcome(&j.Job, *err); j.settleError(*err) == RunFailed {
			j.retryPlan = j.planRetry(*err)
		}
	}()
	j.invoke(result, err, func() ([]byte, error) {
		if len(j.handler.middleware) > 0 {
			return j.handler.runInMiddleware(&j.Job, serverStore{j})
		}
		return j.handler.run(j.ctx, &j.Job, serverStore{j})
	})
}

// invoke calls run, converting a panic into an error. The result and error are stored through
// pointers so that they are set even if the handler calls runtime.Goexit. inspectStack relies on
// this method's name.
func (j *Job) invoke(result *[]byte, err *error, run func() ([]byte, error)) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			*err = errtext.FromPanic(p)
		} else if !returned {
			*err = errors.New(errtext.Join("the handler called runtime.Goexit or panic(nil)",
				string(debug.Stack())))
		}
		if fatalErr := j.fatalError(); fatalErr != nil {
			*result, *err = nil, fatalErr
		}
	}()
	if *result, *err = run(); *err != nil {
		*err = j.originalError(ensureUnwrappable(*err)) // middleware can have steps too
	}
	returned = true
}

// runInMiddleware runs the handler inside its middleware chain. If the handler panics, the
// middleware sees an ordinary error.
func (h *handler) runInMiddleware(job *Job, host jobHost) (result []byte, err error) {
	run := func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = errtext.FromPanic(p)
			}
		}()
		result, err = h.run(job.insideHandler(ctx), job, host)
		if err == nil && job.settleError(nil) == RunTimeout {
			return abortErrors[AbortTimeout]
		}
		return err
	}
	err = runMiddleware(job.outsideHandler(job.ctx), h.middleware, job, run, job.isFailure)
	return result, err
}

// settleError acquires mu and settles the run with the handler's or middleware's error, or nil.
func (j *Job) settleError(err error) RunOutcome {
	if err != nil {
		err = validateOutcome(j, ensureUnwrappable(err))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.settle(err)
}

// isFailure settles the run with err, and reports whether that makes it a failed attempt.
func (j *Job) isFailure(err error) bool {
	outcome := j.settleError(err)
	return outcome == RunFailed || outcome == RunTimeout
}

// validateOutcome returns err unchanged, unless it requests an outcome that is invalid for this
// job. In that case, it returns an ordinary error, which fails the attempt.
func validateOutcome(job *Job, err error) error {
	if requested, _ := asOutcome(err); requested.coolDown == scopeGroup && job.GroupKey == "" {
		return errors.New("jobq: CoolDownGroup requires a job with a group key")
	}
	return err
}
