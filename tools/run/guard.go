package main

// Each command runs below a guard, which is this program under another name. The guard sees to it
// that no process of a job outlasts the job or the worker. The worker cannot do that itself after
// SIGKILL, and the kernel's signal at the death of a parent does not reach grandchildren.
//
// A kill by name can hit the guard, too. Then the kernel kills each process group that the guard
// has seen, and the worker or the sentinel, whichever is left, kills the rest of its session.

import (
	"encoding/json"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	guardName = "jobq-guard"
	killAfter = 2 * time.Second // between SIGTERM and SIGKILL
)

// lingering is the time for children, such as a tee, to end by themselves after the command. Only
// tests change it.
var lingering = time.Second

// stopSignals are those with which a service is stopped.
var stopSignals = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP}

// signalLag is how much later than its command a guard may get the signal of a stop, from a program
// that goes through a list of all processes. No process can see the signals of another, so the end
// of a command counts only after this time. Only tests change it.
var signalLag = 20 * time.Millisecond

// The files of a guard, after the three that it passes on to the command.
const (
	lifelineFD = 3 + iota // a byte asks to stop the command, and the end means that the worker is dead
	endingFD              // gets a space before the command starts, and then the ending as JSON
	guardFiles
)

// ending is what has become of a command.
type ending struct {
	StartError syscall.Errno
	Stopped    bool   // one of its processes was still running when the worker asked to stop it
	Terminated bool   // the guard or its sentinel has got a signal, as in the stop of a service
	Leftover   string // describes a process that has outlasted it, and that the guard has ended
	Status     syscall.WaitStatus
}

// killed is the status of a command whose guard has died.
const killed = syscall.WaitStatus(syscall.SIGKILL)

// guard runs the program at path, and returns when it and its descendants have ended.
func guard(path string, args []string) {
	end := ending{Status: killed} // so that a panic reports no success
	report := os.NewFile(endingFD, "ending")
	defer func() { _ = json.NewEncoder(report).Encode(end) }()
	syscall.CloseOnExec(lifelineFD)
	syscall.CloseOnExec(endingFD)
	// These signals must not end the guard. If it ignored them, the command would inherit that.
	// The first channel keeps the handlers in place when term has been stopped.
	signal.Notify(make(chan os.Signal, 1), stopSignals...)
	term := make(chan os.Signal, 1)
	signal.Notify(term, stopSignals...)

	runtime.LockOSThread() // the signal at the death of a parent comes when this thread ends
	continueWhenOrphaned()
	runtime.GOMAXPROCS(1)
	reserveThreads(5)
	sentinel, err := startSentinel(nil)
	if errors.As(err, &end.StartError) {
		return
	}
	_, _ = report.WriteString(" ")
	command, err := startCommand(path, args)
	if errors.As(err, &end.StartError) {
		sentinel.remove()
		return
	}
	go command.followGroups()
	stop, orphaned := watchLifeline()
	status := make(chan syscall.WaitStatus, 1)
	childless := reap(map[int]chan syscall.WaitStatus{command.pid: status, sentinel.pid: sentinel.status})
	select {
	case end.Status = <-status:
		signalled := signalFollows(term)
		signalled = !sentinel.endsUnharmed(stop) || signalled
		if !signalled && hasChildren() {
			waitFor(lingering, childless, stop)
			end.Leftover = describeChild()
			end.Stopped = end.Leftover != "" && isClosed(stop)
			signalled = signalFollows(term)
		}
		end.Terminated = signalled || signalIsOnItsWay(term)
	case <-stop:
		end.Stopped = true
		if !isClosed(orphaned) { // the kill of the worker can be about to hit the guard
			sentinel.dismiss()
		}
		defer func() { end.Status = <-status }()
	}
	command.end(childless, orphaned)
}

// signalFollows returns true if term gets a signal within signalLag.
func signalFollows(term chan os.Signal) bool {
	select {
	case <-term:
		return true
	case <-time.After(signalLag):
		return false
	}
}

// signalIsOnItsWay stops term, and returns true if a signal for it has been sent.
func signalIsOnItsWay(term chan os.Signal) bool {
	awaitSignalHandlers()
	signal.Stop(term) // waits for a signal that is on its way to the channel
	return len(term) > 0
}

// watchLifeline closes stop when the command shall end, and also orphaned when the worker is dead.
func watchLifeline() (stop, orphaned chan struct{}) {
	stop, orphaned = make(chan struct{}), make(chan struct{})
	go func() {
		lifeline := os.NewFile(lifelineFD, "lifeline")
		if _, err := lifeline.Read(make([]byte, 1)); err != nil {
			close(orphaned)
			close(stop)
			return
		}
		close(stop)
		_, _ = lifeline.Read(make([]byte, 1))
		close(orphaned)
	}()
	return stop, orphaned
}

// reap waits for all children, and closes childless after the last one. It takes over a map from
// process ids to the channels that get their status.
func reap(watched map[int]chan syscall.WaitStatus) (childless chan struct{}) {
	childless = make(chan struct{})
	go func() {
		defer close(childless)
		for {
			var s syscall.WaitStatus
			pid, err := syscall.Wait4(-1, &s, 0, nil)
			if status := watched[pid]; status != nil {
				status <- s
				delete(watched, pid) // a later child can get the same id
			} else if err != nil && err != syscall.EINTR {
				return
			}
		}
	}()
	return childless
}

// reserveThreads leaves n idle threads to the runtime. Go ends a program that cannot get a thread,
// and with a full process table, that must happen before a job has begun or not at all.
func reserveThreads(n int) {
	var locked, unlocked sync.WaitGroup
	locked.Add(n)
	unlocked.Add(n)
	for i := 0; i < n; i++ {
		go func() {
			defer unlocked.Done()
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			locked.Done()
			locked.Wait()
		}()
	}
	unlocked.Wait()
}

// waitFor returns when one of the channels is closed, or the time is over.
func waitFor(limit time.Duration, one, other <-chan struct{}) {
	select {
	case <-one:
	case <-other:
	case <-time.After(limit):
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
