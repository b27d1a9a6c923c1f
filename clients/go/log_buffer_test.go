package jobq_test

import (
	"context"
	"testing"

	"jobq"
)

// blockedLogger is like a logger whose pipe nobody reads until unblocked is closed.
type blockedLogger struct {
	*testLogger
	unblocked chan struct{}
}

func (l blockedLogger) Info(message string, args ...any) {
	<-l.unblocked
	l.testLogger.Info(message, args...)
}

func (l blockedLogger) Warn(message string, args ...any)  { l.Info(message, args...) }
func (l blockedLogger) Error(message string, args ...any) { l.Info(message, args...) }

func TestABlockedLoggerHoldsUpOnlyTheSlotsThatLog(t *testing.T) {
	const hooks, billing = "blocked_hooks", "blocked_billing"
	queues(t, hooks, billing)
	hook, bill := jobq.Define[int]("hook", hooks), jobq.Define[int]("bill", billing)
	log := blockedLogger{newTestLogger(t), make(chan struct{})}
	w := worker(t, jobq.Queues{hooks: 1, billing: 1}, jobq.Log(log))
	jobq.Handle(w, hook, func(context.Context, int, *jobq.Job) (any, error) {
		return nil, jobq.Discard("bad gateway")
	})
	jobq.Handle(w, bill, func(context.Context, int, *jobq.Job) (any, error) { return 1, nil })
	stop := start(t, w)

	const stateSQL = "SELECT state FROM jobq.job($1)"
	untilValue(t, "dead", stateSQL, must(hook.Enqueue(ctx, pool, 0)))
	untilValue(t, "completed", stateSQL, must(bill.Enqueue(ctx, pool, 0)))
	close(log.unblocked)
	stop()
	equal(t, "the messages arrive", log.has("bad gateway") && log.has("is now dead"), true)
}
