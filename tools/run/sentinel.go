package main

// A sentinel is the first child of a guard, and is there to die of a signal. Scripts stop a
// tree of processes from the leaves upwards, and can reach the guard long after its command has
// exited with 0 in the middle of its work. But the usual recursion takes the children of a process
// in the order of their ids, so it reaches the sentinel before any process of the command.
//
// It has the command in its arguments, so that pkill -f work.sh hits it, too. If it outlives its
// guard, it kills the job, because worker and reaper may be dead as well.

import (
	"fmt"
	"os"
	"syscall"
	"time"
)

// sentinelName lacks "jobq", because pkill -f jobq interrupts no command.
const sentinelName = "job-sentinel"

// sentinel is what a guard knows of its sentinel.
type sentinel struct {
	pid    int
	input  *os.File
	status chan syscall.WaitStatus // for whoever reaps the process
}

// standSentinel is the process itself. Its standard input has a line with the mark of the job, and
// another one if the guard dismisses it.
func standSentinel() {
	leaveToKernel(stopSignals)
	signalOnChange(syscall.Stdin, os.Getpid(), syscall.SIGCONT)
	var job mark
	if _, err := fmt.Scanln(&job); err != nil {
		return
	}
	if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
		job.kill()
	}
}

// startSentinel starts the sentinel of a command, as a child of the caller.
func startSentinel(job mark, command []string) (s sentinel, err error) {
	theirs, ours, err := os.Pipe()
	if err != nil {
		return s, err
	}
	defer theirs.Close()
	resizePipe(int(ours.Fd()), 1)
	_, _ = fmt.Fprintln(ours, job)
	// It needs few threads, and if it cannot get them, it must not abort by a signal.
	env := append([]string{"GOMAXPROCS=1", "GOTRACEBACK=none"}, os.Environ()...)
	pid, err := syscall.ForkExec(ownProgram(), append([]string{sentinelName}, command...),
		&syscall.ProcAttr{Env: env, Files: []uintptr{theirs.Fd()}})
	return sentinel{pid, ours, make(chan syscall.WaitStatus, 1)}, err
}

// dismiss lets the sentinel exit.
func (s sentinel) dismiss() { _, _ = fmt.Fprintln(s.input) }

// endsUnharmed lets the sentinel exit, and returns false if a signal has come first. It also does
// if the sentinel hangs when stop is closed.
func (s sentinel) endsUnharmed(stop <-chan struct{}) bool {
	s.dismiss()
	for {
		_ = syscall.Kill(0, syscall.SIGCONT) // by the group, because its id may be another's by now
		select {
		case status := <-s.status:
			return !status.Signaled()
		case <-time.After(time.Second):
		}
		if isClosed(stop) {
			return false
		}
	}
}
