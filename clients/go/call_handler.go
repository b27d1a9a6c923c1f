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
func (r *runner) callHandler(job *Job, result *[]byte, err *error) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			*err = panicked(p)
		} else if !returned {
			*err = errors.New(fit("the handler called runtime.Goexit or panic(nil)",
				string(debug.Stack())))
		} else if *err != nil && *err != errCommitted && job.runner != nil {
			*err = checkedOutcome(job, *err)
		}
		if stepErr := job.stepError(); stepErr != nil && *err != errCommitted {
			*result, *err = nil, stepErr
		}
		if *err != nil && job.runner != nil {
			job.retryIn, job.giveUp = r.chooseRetry(job, *err)
		}
	}()
	if h := r.handlers.of(job); len(h.around) > 0 && job.runner != nil {
		*result, *err = h.runInMiddleware(job)
	} else {
		*result, *err = h.run(job.ctx, job)
	}
	if *err != nil {
		*err = unwrappable(*err)
	}
	returned = true
}

// unwrappable returns an error that errors.Is and errors.As can examine. That is err itself, unless
// its method Unwrap panics, as it usually does for a nil pointer.
func unwrappable(err error) (safe error) {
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
	err = runInside(job.ctx, h.around, job, func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = panicked(p)
			}
		}()
		result, err = h.run(ctx, job)
		return err
	}, job.fails)
	return result, err
}

func panicked(p any) error {
	message := fmt.Sprint("panic: ", p)
	err, _ := p.(error)
	parts := summarized(summary(message, rootCauses(err)), message)
	return errors.New(fit(append(parts, string(debug.Stack()))...))
}

// encodeResult returns a result as JSON, or nil if it cannot be encoded. The job's work is done, so
// this is no reason to repeat it.
func (r *runner) encodeResult(job *Job, value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		job.log(r.log.Error, "completed, but its result could not be stored: "+err.Error())
		return nil
	}
	return text
}
