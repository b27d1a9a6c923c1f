package main

// The processes of a job, as its guard starts, reaps and ends them.

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"
)

// tree is all processes below a guard.
type tree struct {
	command   int           // its process id
	sentinel  int           // and that of its sentinel
	childless chan struct{} // closed when the last child has been reaped
	forked    bool          // as in ending; it is set before the status of the command is sent
	unawaited atomic.Int32  // as in ending
}

// startCommand starts a command as the leader of a new process group, as a terminal does. The
// caller must be locked to its thread.
//
// A leader cannot begin a session, so the program setsid would fork, and exit with 0 before the work
// has begun. A command that names it therefore starts in the group of its guard. If a script
// turns into setsid, that can only be seen afterwards, and the job fails.
func startCommand(path string, args []string) (pid int, err error) {
	attributes := diesWithParent()
	attributes.Setpgid = !namesSetsid(args)
	pid, err = syscall.ForkExec(path, args,
		&syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: attributes})
	if err == nil {
		signalAtExit(-pid, syscall.SIGKILL)
	}
	return pid, err
}

// namesSetsid returns true if setsid is one of these arguments, and has something to run.
func namesSetsid(args []string) bool {
	for _, arg := range args[:len(args)-1] {
		if filepath.Base(arg) == "setsid" {
			return true
		}
	}
	return false
}

// reap begins to wait for all children. It sends the status of the command and of its sentinel.
func reap(command int, status chan syscall.WaitStatus, sentinel sentinel) *tree {
	t := &tree{command: command, sentinel: sentinel.pid, childless: make(chan struct{})}
	watched := map[int]chan syscall.WaitStatus{command: status, sentinel.pid: sentinel.status}
	go func() {
		defer close(t.childless)
		for {
			next := awaitChild(command)
			if next == command && watched[command] != nil {
				t.forked = setsidHasForked(command)
			}
			var s syscall.WaitStatus
			pid, err := syscall.Wait4(next, &s, 0, nil)
			if status := watched[pid]; status != nil {
				status <- s
				delete(watched, pid) // a later child can get the same id
			} else if err != nil && err != syscall.EINTR {
				return
			} else if watched[command] == nil && s.ExitStatus() > 0 {
				t.unawaited.Store(int32(s.ExitStatus()))
			}
		}
	}()
	return t
}

// followGroups has the kernel kill all of the tree but the sentinel when this process ends, in case
// that nobody is left to do it. It never returns. The kernel tells nobody when a descendant creates
// a group, so this has to look: soon at first, when most are created, and then once a second.
func (t *tree) followGroups() {
	known := map[int]func(){}
	debug.SetGCPercent(10) // hundreds of guards would each keep megabytes of garbage
	for pause := time.Second / 16; ; {
		time.Sleep(pause)
		if pause < time.Second {
			pause *= 2
		}
		for target, forget := range known {
			if syscall.Kill(target, 0) == syscall.ESRCH {
				forget()
				delete(known, target)
			}
		}
		for target := range targets(t.work()) {
			if target != -t.command && known[target] == nil {
				if forget := signalAtExit(target, syscall.SIGKILL); forget != nil {
					known[target] = forget
				}
			}
		}
	}
}

// work returns the processes of the tree but the sentinel.
func (t *tree) work() []int { return descendants(func(child int) bool { return child != t.sentinel }) }

// withCommand adds the command to other processes, also where /proc does not show it.
func (t *tree) withCommand(pids []int) []int {
	if !isClosed(t.childless) && isChild(t.command) {
		return append(pids, t.command)
	}
	return pids
}

// terminate sends SIGTERM, and waits for killAfter or until orphaned is closed. The signal goes
// once to the group of each child, also of one that is adopted meanwhile. Other groups get it from
// their parents, such as tini. A second SIGTERM makes many programs end at once.
func (t *tree) terminate(orphaned <-chan struct{}) {
	const rounds = 8
	warned := map[int]bool{}
	for round := 0; round < rounds && !isClosed(t.childless) && !isClosed(orphaned); round++ {
		for target := range targets(t.withCommand(children())) {
			if !warned[target] {
				warned[target] = true
				_ = syscall.Kill(target, syscall.SIGTERM)
				_ = syscall.Kill(target, syscall.SIGCONT) // a stopped process runs no handler
			}
		}
		waitFor(killAfter/rounds, t.childless, orphaned)
	}
}

// kill kills the tree, and returns true if it has a process that the guard may not kill.
func (t *tree) kill() (forbidden bool) {
	killGroups(t.work()) // the sentinel comes last, in case that the guard is killed meanwhile
	// Only childless is sure, because the list can miss a process while another is reaped.
	remaining := func() ([]int, bool) { return t.withCommand(descendants(nil)), !isClosed(t.childless) }
	for _, pid := range killAll(remaining) {
		forbidden = forbidden || syscall.Kill(pid, 0) == syscall.EPERM
	}
	return forbidden
}

// targets returns the arguments for kill that reach these processes: their groups, as negative
// numbers, but those in the group of the caller one by one. It has no group without one of them,
// because such an id can be another's by now.
func targets(pids []int) map[int]bool {
	targets := map[int]bool{}
	for _, pid := range pids {
		if group, err := syscall.Getpgid(pid); group == syscall.Getpgrp() {
			targets[pid] = true
		} else if err == nil {
			targets[-group] = true
		}
	}
	return targets
}

// killAll sends SIGKILL until no process remains, because a round can miss one that is just being
// created. After a second, it returns the rest, because one of another user cannot be killed.
func killAll(remaining func() (pids []int, some bool)) []int {
	for try, start := 0, time.Now(); ; try++ {
		pids, some := remaining()
		if !some || try >= 20 && time.Since(start) > time.Second {
			return pids
		}
		killGroups(pids)
		time.Sleep(10 * time.Millisecond)
	}
}

// killGroups sends SIGKILL to the targets of these processes.
func killGroups(pids []int) {
	for target := range targets(pids) {
		_ = syscall.Kill(target, syscall.SIGKILL)
	}
}
