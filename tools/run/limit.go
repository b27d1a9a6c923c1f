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

// watcher is what a guard knows from its lifeline. Only its channels may be used concurrently.
type watcher struct {
	lifeline *bufio.Reader
	limit    time.Duration // the newest one
	dieAfter func(time.Duration)

	stop, orphaned <-chan struct{} // both are closed when the worker or the reaper has died
	halt, orphan   func()          // close them
}

// newWatcher returns when it has read the first limit.
func newWatcher(lifeline *bufio.Reader) *watcher {
	attended, orphan := context.WithCancel(context.Background())
	allowed, halt := context.WithCancel(attended)
	w := &watcher{
		lifeline: lifeline, dieAfter: newKillTimer(),
		stop: allowed.Done(), orphaned: attended.Done(), halt: halt, orphan: orphan,
	}
	for w.limit == 0 && !isClosed(w.orphaned) {
		w.readLine()
	}
	return w
}

// readLine waits for a line, and notes what it says. The guard can be frozen, too, as in a paused
// container. So the kernel kills it, and with it the job, when it should long have ended that.
func (w *watcher) readLine() {
	line, err := w.lifeline.ReadString('\n')
	if err != nil {
		w.orphan()
	} else if _, err := fmt.Sscanf(line, "%d", &w.limit); err == nil {
		w.dieAfter(w.timeLeft() + 2*killAfter)
	}
}

func (w *watcher) timeLeft() time.Duration {
	if left := w.limit - uptime(); left > 0 {
		return left
	}
	return 0
}

// update waits up to this time for news, and reads all that has come. Only then it closes stop if
// the time is over, because lines pile up for a guard that starts late or is stopped.
func (w *watcher) update(wait time.Duration) {
	for ; !isClosed(w.orphaned); wait = 0 {
		if w.lifeline.Buffered() > 0 {
			w.readLine()
			continue
		}
		over := w.timeLeft() == 0
		files := []unix.PollFd{{Fd: lifelineFD, Events: unix.POLLIN}, {Fd: reaperFD, Events: unix.POLLIN}}
		_, err := unix.Poll(files, int((wait+time.Millisecond-1)/time.Millisecond))
		switch {
		case err == unix.EINTR:
		case files[1].Revents != 0:
			w.orphan()
		case files[0].Revents != 0:
			w.readLine()
		default:
			if over {
				w.halt()
			}
			return
		}
	}
}

// follow updates the watcher until the guard is orphaned.
func (w *watcher) follow() {
	for !isClosed(w.orphaned) {
		wait := w.timeLeft()
		if wait > time.Minute || isClosed(w.stop) {
			wait = time.Minute
		}
		w.update(wait)
	}
}
