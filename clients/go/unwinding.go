package jobq

// This file recognizes the errors with which jobq unwinds a handler, which may have wrapped them or
// joined them with others.

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"jobq/internal/errtext"
)

const (
	maxRefusals      = 3000 // a job cannot have more steps and waits than this
	endlessLoopDelay = 10 * time.Millisecond
)

// leafErrors returns the errors that err wraps or joins, or else err itself. It does not look
// inside an error that overrides the meaning of its causes.
func leafErrors(err error) (leaves []error) {
	retry, isRetryIn := err.(*RetryInError)
	if !isRefusal(err) && !is[*restoredError](err) && !is[*keyTakenError](err) &&
		(!isRetryIn || isRunEnded(retry.Err)) {
		for _, cause := range errtext.DirectCauses(err) {
			leaves = append(leaves, leafErrors(cause)...)
		}
	}
	if leaves == nil {
		return []error{err}
	}
	return leaves
}

func anyLeaf(err error, matches func(error) bool) bool {
	return slices.ContainsFunc(leafErrors(err), matches)
}

func everyLeaf(err error, matches func(error) bool) bool {
	return !anyLeaf(err, func(leaf error) bool { return !matches(leaf) })
}

func is[T error](err error) bool {
	_, ok := err.(T)
	return ok
}

// isRefusal reports whether err itself means that the run cannot continue.
func isRefusal(err error) bool { return err == ErrSuspended || is[*runEndedError](err) }

// isRunEnded reports whether err only passes on the end of the run. It is false if errors.Join has
// combined that with a real failure, such as that of a parallel step.
func isRunEnded(err error) bool { return everyLeaf(err, isRefusal) }

// wraps is like errors.Is, which can panic if the target contains a slice or a map.
func wraps(err, target error) bool {
	return reflect.ValueOf(target).Comparable() && errors.Is(err, target)
}

// guard passes on the error from a step, wait or checkpoint. We cannot stop a goroutine that
// ignores such errors forever, so we log it once and keep it from hogging the CPU and mu.
func (j *Job) guard(err error) error {
	if err == nil {
		return nil
	}
	isRefused := isRunEnded(err) || j.fatalError() != nil || j.ctx.Err() != nil
	if !isRefused && !isFinalFailure(err) {
		return err
	}
	count := j.refusals.Add(1)
	if count == maxRefusals+1 {
		j.log(j.logger.Error, "seems to ignore the errors from its steps or waits in an "+
			"endless loop: return them from the handler", "err", err)
	}
	if count > maxRefusals {
		time.Sleep(endlessLoopDelay)
	}
	return err
}

// ensureUnwrappable returns an error that is safe to pass to errors.Is and errors.As. It returns
// err unchanged unless one of its methods panics, which typically happens with a typed nil pointer.
func ensureUnwrappable(err error) (safe error) {
	defer func() {
		if p := recover(); p != nil {
			safe = fmt.Errorf("the handler returned a %T that cannot be unwrapped (%v): %s",
				err, p, errtext.Format(err))
		}
	}()
	_ = errors.Is(err, errNotStarted) // never matches, so this unwraps the whole chain
	_, _ = asOutcome(err)
	return err
}

var errNotStarted = errors.New("the handler was never started")
