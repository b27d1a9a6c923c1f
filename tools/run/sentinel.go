package main

// A sentinel is the first child of a guard, and is there to die of a signal. Scripts stop a
// tree of processes from the leaves upwards, and can reach the guard long after its command has
// exited with 0 in the middle of its work. But the usual recursion takes the children of a process
// in the order of their ids, so it reaches the sentinel before any process of the command.

import (
	"io"
	"os"
	"syscall"
	"time"
)

// sentinelName lacks "jobq", so that pkill -9 -f jobq leaves a process that can clean up.
const sentinelName = "job-sentinel"

// sentinel is what a guard knows of its sentinel.
type sentinel struct {
	pid    int
	input  *os.File
	status chan syscall.WaitStatus // for whoever reaps the process
}

// standSentinel is the process itself. It returns when a byte on its standard input dismisses it.
// If the input ends without one, the guard is dead.
func standSentinel() {
	leaveToKernel(stopSignals)
	if _, err := os.Stdin.Read(make([]byte, 1)); err == io.EOF {
		killSession(sessionOf(0))
	}
}

// startSentinel starts a sentinel as a child of the caller, which must lead a session.
func startSentinel(attributes *syscall.SysProcAttr) (s sentinel, err error) {
	theirs, ours, err := os.Pipe()
	if err != nil {
		return s, err
	}
	defer theirs.Close()
	// It needs few threads, and if it cannot get them, it must not abort by a signal.
	env := append([]string{"GOMAXPROCS=1", "GOTRACEBACK=none"}, os.Environ()...)
	pid, err := syscall.ForkExec(ownProgram(), []string{sentinelName},
		&syscall.ProcAttr{Env: env, Files: []uintptr{theirs.Fd()}, Sys: attributes})
	return sentinel{pid, ours, make(chan syscall.WaitStatus, 1)}, err
}

// dismiss lets the sentinel exit.
func (s sentinel) dismiss() { _, _ = s.input.Write([]byte{0}) }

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

// remove kills and reaps a sentinel that nobody else reaps.
func (s sentinel) remove() {
	_ = syscall.Kill(s.pid, syscall.SIGKILL)
	_, _ = syscall.Wait4(s.pid, nil, 0, nil)
	s.input.Close()
}
