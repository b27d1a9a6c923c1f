package jobq

// This file recognizes the errors with which jobq unwinds a handler, which may have wrapped them or
// joined them with others.

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"
)

const (
	maxRefusals = 3000 // a job cannot have more steps and waits than this
	// A loop that sleeps between its calls would take a long time to get there.
	maxLateRefusals  = 10
	lateRefusalTime  = 5 * time.Second        // after the first refusal
	burstTime        = 100 * time.Millisecond // refusals this close together count as one
	endlessLoopDelay = 10 * time.Millisecond
)

// leafErrors returns the errors that err wraps or joins, or else err itself. It does not look
// inside an error that overrides the meaning of its causes.
func leafErrors(err error) (leaves []error) {
	retry, isRetryIn := err.(*RetryInError)
	if !isRefusal(err) && !is[*restoredError](err) && (!isRetryIn || isRunEnded(retry.Err)) {
		for _, cause := range directCauses(err) {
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

// refusalCounter detects a handler that ignores jobq's errors in an endless loop.
type refusalCounter struct {
	count     int
	lateCount int
	lateAfter time.Time
	isEndless bool
}

// guard passes on the error from a step, wait or checkpoint. We cannot stop a goroutine that
// ignores such errors forever, so we log it once and keep it from hogging the CPU and mu.
func (j *Job) guard(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	isRefused := isRunEnded(err) || j.fatalError() != nil || j.ctx.Err() != nil
	if !isRefused && !isFinalFailure(err) {
		return err
	}
	j.mu.Lock()
	if j.refusals == nil {
		j.refusals = &refusalCounter{}
	}
	c := j.refusals
	// While other steps are running, a late error just means that a branch had a slow step.
	isAlone := !slices.ContainsFunc(j.runningSteps,
		func(step *stepScope) bool { return !j.scope(ctx).isInside(step) })
	if now := time.Now(); isRefused && c.lateAfter.IsZero() {
		c.lateAfter = now.Add(lateRefusalTime)
	} else if isRefused && isAlone && now.After(c.lateAfter) {
		c.lateCount, c.lateAfter = c.lateCount+1, now.Add(burstTime)
	}
	c.count++
	wasEndless, isEndless := c.isEndless, c.count > maxRefusals || c.lateCount > maxLateRefusals
	c.isEndless = isEndless
	j.mu.Unlock()
	if isEndless && !wasEndless {
		j.log(j.logger().Error, "seems to ignore the errors from its steps or waits in an "+
			"endless loop: return them from the handler", "err", err)
	}
	if isEndless {
		time.Sleep(endlessLoopDelay)
	}
	return err
}
