package main

// Each command runs below a guard, which is this program under another name. The guard sees to it
// that no process of a job outlasts the job, its lease (limit.go), the worker or the reaper. The
// worker cannot do that itself after SIGKILL or SIGSTOP, and the kernel's signal at the death of a
// parent does not reach grandchildren.
//
//	jobq-run                    the worker
//	orphan-reaper               starts the guards, and cleans up if one is killed (reaper.go)
//	  command-guard             one for each job
//	    job-sentinel ./work.sh  notices a signal that is meant for the command (sentinel.go)
//	    ./work.sh

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

// guardName shares no word with reaperName or the worker, so that a kill must name each of them.
const guardName = "command-guard"

// killAfter is the time between SIGTERM and SIGKILL. Only tests change it.
var killAfter = 2 * time.Second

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
	lifelineFD = 3 + iota // has the command and then its limits, and ends when the worker dies
	endingFD              // gets a space before the command starts, and then the ending as JSON
	reaperFD              // has nothing, and ends when the reaper dies
	copyFD                // the copy of this program, if there is one

	guardFiles = endingFD + 1 // so many come from the worker
)

// ending is what has become of a command.
type ending struct {
	StartError syscall.Errno
	Stopped    bool   // one of its processes was still running at its limit
	Orphaned   bool   // the reaper has died, which is such a limit
	Terminated bool   // the guard or its sentinel has got a signal, as in the stop of a service
	Leftover   string // describes a process that has outlasted it, and that the guard has ended
	Unawaited  int    // the exit status with which such a process has failed by itself
	Forked     bool   // the program setsid has ended, and may have left the work to a child
	Forbidden  bool   // a process of another user is still running
	Status     syscall.WaitStatus
}

// errTooLate is the StartError of a command whose limit has come before its start.
const errTooLate = syscall.ECANCELED

// killed is the status of a command whose guard has died.
const killed = syscall.WaitStatus(syscall.SIGKILL)

// guard runs the command of its lifeline, and returns when that and its descendants have ended.
func guard() {
	end := ending{Status: killed} // so that a panic reports no success
	report := os.NewFile(endingFD, "ending")
	defer func() { _ = json.NewEncoder(report).Encode(end) }()
	for fd := lifelineFD; fd <= copyFD; fd++ {
		syscall.CloseOnExec(fd)
	}
	// These signals must not end the guard. If it ignored them, the command would inherit that.
	// The first channel keeps the handlers in place when term has been stopped.
	signal.Notify(make(chan os.Signal, 1), stopSignals...)
	term := make(chan os.Signal, 1)
	signal.Notify(term, stopSignals...)

	runtime.LockOSThread() // the signal at the death of a parent comes when this thread ends
	standBy(lifelineFD)
	signalAtExit(os.Getppid(), syscall.SIGCONT) // a stopped reaper would kill nothing
	lifeline := bufio.NewReader(os.NewFile(lifelineFD, "lifeline"))
	job, args, err := readCommand(lifeline)
	if err != nil {
		return // the worker is dead
	}
	job.carry()
	watcher := newWatcher(lifeline)
	stop, orphaned := watcher.stop, watcher.orphaned
	sentinel, err := startSentinel(job, args)
	if errors.As(err, &end.StartError) {
		return
	}
	if watcher.update(0); isClosed(stop) {
		end.StartError = errTooLate
		return
	}
	_, _ = report.WriteString(" ")
	pid, err := startCommand(args[0], args[1:])
	if errors.As(err, &end.StartError) {
		return
	}
	_ = os.Chdir("/") // fuser -k on the directory must not hit it along with the reaper
	status := make(chan syscall.WaitStatus, 1)
	command := reap(pid, status, sentinel)
	go watcher.follow()
	go command.followGroups()
	select {
	case end.Status = <-status:
		end.Forked = command.forked
		signalled := signalFollows(term)
		signalled = !sentinel.endsUnharmed(stop) || signalled
		if !signalled && !end.Forked && hasChildren() {
			waitFor(lingering, command.childless, stop)
			end.Leftover = describeChild()
			end.Stopped = end.Leftover != "" && isClosed(stop)
			signalled = signalFollows(term)
		}
		end.Unawaited = int(command.unawaited.Load())
		end.Terminated = signalled || signalIsOnItsWay(term)
	case <-stop:
		end.Stopped = true
		if !isClosed(orphaned) { // else a kill may be on its way to the guard, too
			sentinel.dismiss()
		}
		defer func() { end.Status = <-status }()
	}
	end.Orphaned = isClosed(orphaned)
	command.terminate(orphaned)
	end.Forbidden = command.kill()
}

// standBy prepares a guard or a reaper to end the processes of a job. From now on it adopts them,
// needs no new thread, and is continued after SIGSTOP when the worker writes to this file or dies.
func standBy(fromWorker int) {
	signalOnChange(fromWorker, os.Getpid(), syscall.SIGCONT)
	adoptOrphans()
	runtime.GOMAXPROCS(1)
	reserveThreads(5)
}

// commandLine returns what tells a guard the mark of its job, the path and the arguments of its
// command, and the variables of the job.
func commandLine(job mark, args, variables []string) string {
	return fmt.Sprintf("%d %q %q\n", job, strings.Join(args, "\x00"), strings.Join(variables, "\x00"))
}

// readCommand reads what commandLine has returned, and sets the variables.
func readCommand(lifeline *bufio.Reader) (mark, []string, error) {
	var job mark
	var args, variables string
	_, err := fmt.Fscanf(lifeline, "%d %q %q\n", &job, &args, &variables)
	for _, variable := range strings.Split(variables, "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		_ = os.Setenv(name, value)
	}
	return job, strings.Split(args, "\x00"), err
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
