package jobq

import (
	"errors"
	"math"
	"time"
)

const (
	// Forever means no time limit. Pass it to [Job.Suspend] or [Job.SuspendAny] to wait without a
	// timeout, or to [KeepDead] or [KeepCompleted] to keep jobs indefinitely.
	Forever time.Duration = math.MaxInt64

	// NoWait makes [Job.Suspend] or [Job.SuspendAny] time out at once, unless a signal has already
	// arrived. Any other negative duration does the same.
	NoWait time.Duration = -1
)

var errZeroTimeout = errors.New("jobq: a timeout of 0 is ambiguous: pass jobq.Forever to wait " +
	"indefinitely, or jobq.NoWait to time out at once")

// formatTimeout returns a wait's timeout as an interval, or "" if it has none.
func formatTimeout(timeout time.Duration) string {
	if timeout == Forever {
		return ""
	}
	return formatInterval(max(timeout, 0))
}
