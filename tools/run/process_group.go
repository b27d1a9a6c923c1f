package main

import (
	"syscall"
	"time"
)

// processGroup is the ID of the process group that contains a command and its descendants.
type processGroup int

func (g processGroup) signal(s syscall.Signal) error { return syscall.Kill(-int(g), s) }

// terminate sends SIGTERM, and then SIGKILL if any process is still there after killGrace.
func (g processGroup) terminate() {
	_ = g.signal(syscall.SIGTERM)
	if !g.awaitEmpty(killGrace, nil) {
		g.kill()
	}
}

// kill sends SIGKILL, and waits briefly so that the processes are gone before the job is retried.
func (g processGroup) kill() {
	_ = g.signal(syscall.SIGKILL)
	g.awaitEmpty(time.Second, nil)
}

// awaitEmpty waits for all processes in the group to exit. It returns false if the timeout expires
// or cancel is closed first.
func (g processGroup) awaitEmpty(timeout time.Duration, cancel <-chan struct{}) bool {
	deadline := time.Now().Add(timeout)
	for g.signal(0) != syscall.ESRCH {
		if time.Now().After(deadline) || isClosed(cancel) {
			return false
		}
		time.Sleep(5 * time.Millisecond)
	}
	return true
}
