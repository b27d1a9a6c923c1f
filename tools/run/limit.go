package main

// A command may run only until its limit, which is the end of its lease or its timeout. The worker
// sends that time to the guard again and again, and the guard ends the command when it has come. So
// a frozen worker is the same as one that cannot reach the server. To stop a command, the worker
// sends the present time.

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"jobq"
)

// uptime reads the clock of limits. It is the same in all processes, and nobody can set it.
func uptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(uptimeClock, &now)
	return time.Duration(now.Nano())
}

// timeLeft returns how long the command of a job may run if nothing extends its lease.
func timeLeft(job *jobq.Job) time.Duration {
	end := time.Now().AddDate(10, 0, 0) // later times can overflow a timer of the kernel
	if expiry := job.LeaseExpiresAt(); expiry.Before(end) {
		end = expiry
	}
	if deadline, has := job.Deadline(); has && deadline.Before(end) {
		end = deadline
	}
	return time.Until(end)
}

// sendLimits writes the limits of a job until its guard has ended. It hurries towards the end of a
// lease, so that a late extension still arrives in time. Each line also continues a stopped guard.
func sendLimits(ctx context.Context, job *jobq.Job, lifeline io.Writer, ended <-chan struct{}) {
	for ctx.Err() == nil && !isClosed(ended) {
		now, left := uptime(), timeLeft(job) // in this order, a delay only makes the limit earlier
		_, _ = fmt.Fprintf(lifeline, "%d\n", now+left)
		pause := time.Second
		for pause > left/4 && pause > 10*time.Millisecond {
			pause /= 2
		}
		waitFor(pause, ctx.Done(), ended)
	}
	for ; !isClosed(ended); waitFor(time.Second, ended, nil) {
		_, _ = fmt.Fprintf(lifeline, "%d\n", uptime())
	}
}

// followLimits returns when it has read the first limit. It closes stop when a limit has come, and
// both channels when the worker or the reaper has died.
//
// The guard can be frozen, too, as in a paused container. So the kernel kills it, and with it the
// groups of the job, when it should long have ended them.
func followLimits(lifeline *bufio.Reader, reaper *os.File) (stop, orphaned <-chan struct{}) {
	attended, orphan := context.WithCancel(context.Background())
	allowed, halt := context.WithCancel(attended)
	timer, dieAfter := time.AfterFunc(time.Hour, halt), newKillTimer()
	follow := func() bool {
		var limit time.Duration
		if _, err := fmt.Fscanf(lifeline, "%d\n", &limit); err != nil {
			orphan()
			return false
		}
		left := limit - uptime()
		if left <= 0 {
			left = 0
			halt()
		}
		timer.Reset(left)
		dieAfter(left + 2*killAfter)
		return true
	}
	follow()
	go func() {
		for follow() {
		}
	}()
	go func() { defer orphan(); _, _ = reaper.Read(make([]byte, 1)) }()
	return allowed.Done(), attended.Done()
}
