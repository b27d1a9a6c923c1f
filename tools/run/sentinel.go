package main

// A sentinel is the first child of a guard, and does nothing but die of a signal. Scripts stop a
// tree of processes from the leaves upwards, and can reach the guard long after its command has
// exited with 0 in the middle of its work. But the usual recursion takes the children of a process
// in the order of their ids, so it reaches the sentinel before any process of the command.

import (
	"os"
	"syscall"
	"time"
)

const sentinelName = "jobq-sentinel"

// sentinel is what a guard knows of its sentinel.
type sentinel struct {
	pid    int
	input  *os.File
	status chan syscall.WaitStatus // for whoever reaps the process
}

// standSentinel is the process itself. It returns when its standard input ends.
func standSentinel() {
	leaveToKernel(stopSignals)
	_, _ = os.Stdin.Read(make([]byte, 1))
}

// startSentinel starts a sentinel in the process group of the caller, with which it ends.
func startSentinel() (s sentinel, err error) {
	theirs, ours, err := os.Pipe()
	if err != nil {
		return s, err
	}
	defer theirs.Close()
	// It needs few threads, and if it cannot get them, it must not abort by a signal.
	env := append([]string{"GOMAXPROCS=1", "GOTRACEBACK=none"}, os.Environ()...)
	pid, err := syscall.ForkExec(ownProgram(), []string{sentinelName},
		&syscall.ProcAttr{Env: env, Files: []uintptr{theirs.Fd()}})
	return sentinel{pid, ours, make(chan syscall.WaitStatus, 1)}, err
}

// endsUnharmed lets the sentinel exit, and returns false if a signal has come first. It also does
// if the sentinel hangs when stop is closed.
func (s sentinel) endsUnharmed(stop <-chan struct{}) bool {
	s.input.Close()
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

// remove kills and reaps the sentinel of a command that has not started.
func (s sentinel) remove() {
	_ = syscall.Kill(s.pid, syscall.SIGKILL)
	_, _ = syscall.Wait4(s.pid, nil, 0, nil)
}
