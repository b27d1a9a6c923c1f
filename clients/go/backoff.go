package jobq

import (
	"context"
	"fmt"
	"slices"
	"time"

	"jobq/internal/errtext"
)

const maxRetryDelay = 36525 * 24 * time.Hour // 100 years, the longest delay for jobq.fail

func (s serverStore) wouldRetry(ctx context.Context, err error) bool {
	if s.run.IsLastAttempt() {
		return false
	}
	plan := s.run.planRetry(err)
	s.run.scope(ctx).retryPlan = &plan // nobody reads this until the step has become a failedCall
	return !plan.noRetry
}

// planRetry decides how the job is retried after this error. The caller must not hold mu, because
// this runs application code.
func (j *jobRun) planRetry(err error) retryPlan {
	requested, isExplicit := asOutcome(err)
	backoff, attemptsUsed := j.handler.backoff, j.attemptsUsed.Load()
	switch {
	case requested.noRetry || j.fatalError() != nil:
		return retryPlan{noRetry: true}
	case j.failedFinally.Load():
		// On the last attempt, let the server give up, so that it records the right reason.
		return retryPlan{noRetry: !j.IsLastAttempt()}
	case isExplicit || backoff == nil:
		return retryPlan{delay: requested.delay}
	}
	// A step's error comes here again when it leaves the handler, but should count only once.
	j.mu.Lock()
	calls := slices.Clone(j.failedCalls)
	j.mu.Unlock()
	for _, call := range calls {
		if call.step == nil || call.step.retryPlan == nil {
			continue
		}
		if plan := *call.step.retryPlan; plan.attemptsUsed == attemptsUsed && wraps(err, call.err) {
			return plan
		}
	}
	delay, noRetry := j.callBackoff(backoff, int(attemptsUsed), err)
	return retryPlan{delay, noRetry, attemptsUsed}
}

func (j *jobRun) callBackoff(
	backoff BackoffFunc, attemptsUsed int, err error,
) (delay string, noRetry bool) {
	defer func() {
		if p := recover(); p != nil {
			j.log(j.logger.Error,
				"will use the queue's backoff because its backoff function failed",
				"err", errtext.FromPanic(p))
		}
	}()
	choice := backoff(attemptsUsed, err)
	requested, isOutcome := asOutcome(choice)
	switch {
	case choice == nil:
	case !isOutcome || requested.kind != RunFailed:
		j.log(j.logger.Error, "will use the queue's backoff because its backoff function did "+
			"not return RetryIn, Discard or nil", "err", choice)
	case requested.retryIn < 0 || requested.retryIn > maxRetryDelay:
		j.log(j.logger.Error, "will use the queue's backoff because its retry delay is invalid",
			"err", fmt.Errorf("%v is not between 0 and 100 years", requested.retryIn))
	default:
		return requested.delay, requested.noRetry
	}
	return "", false
}
