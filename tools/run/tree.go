package main

// The processes of a job, as a guard or a reaper starts, reaps and ends them.

import (
	"os"
	"syscall"
	"time"
)

// tree is all processes below this one.
type tree struct {
	command   int           // its process id
	childless chan struct{} // closed when the last child has been reaped
	forked    bool          // as in ending; it is set before the status of the command is sent
}

// startCommand starts a command as the leader of a new process group, as a terminal does. The
// caller must be locked to its thread.
func startCommand(path string, args []string) (pid int, err error) {
	pid, err = syscall.ForkExec(path, args,
		&syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: commandAttributes()})
	if err == nil {
		takeAlong(pid)
	}
	return pid, err
}

// reap begins to wait for all children. It takes over a map from process ids to the channels that
// get their status.
//
// The leader of a group cannot begin a session. So the program setsid forks, and exits with 0
// before the work has begun. Its child then takes the place of the command.
func reap(command int, watched map[int]chan syscall.WaitStatus) *tree {
	t := &tree{command: command, childless: make(chan struct{})}
	go func() {
		defer close(t.childless)
		for {
			next := awaitChild(command)
			if next == command {
				if fork, unsure := forkOfSetsid(command); fork != 0 {
					takeAlong(fork)
					watched[fork], watched[command], command = watched[command], nil, fork
				} else {
					t.forked, command = unsure, 0
				}
			}
			var s syscall.WaitStatus
			pid, err := syscall.Wait4(next, &s, 0, nil)
			if status := watched[pid]; status != nil {
				status <- s
				delete(watched, pid) // a later child can get the same id
			} else if err != nil && err != syscall.EINTR {
				return
			}
		}
	}()
	return t
}

// targets returns the arguments for kill that reach the command and these other processes: their
// groups, as negative numbers, but those in the group of the caller one by one. It has no group
// without a process of the tree, because such an id can be another's by now.
func (t *tree) targets(pids []int) map[int]bool {
	targets := map[int]bool{}
	if isChild(t.command) {
		pids = append(pids, t.command)
	}
	for _, pid := range pids {
		if group, err := syscall.Getpgid(pid); group == os.Getpid() {
			targets[pid] = true
		} else if err == nil {
			targets[-group] = true
		}
	}
	return targets
}

// terminate sends SIGTERM, and waits for killAfter or until orphaned is closed. The signal goes
// once to the group of each child, also of one that is adopted meanwhile. Other groups get it from
// their parents, such as tini. A second SIGTERM makes many programs end at once.
func (t *tree) terminate(orphaned <-chan struct{}) {
	const rounds = 8
	warned := map[int]bool{}
	for round := 0; round < rounds && !isClosed(t.childless) && !isClosed(orphaned); round++ {
		for target := range t.targets(children()) {
			if !warned[target] {
				warned[target] = true
				_ = syscall.Kill(target, syscall.SIGTERM)
				_ = syscall.Kill(target, syscall.SIGCONT) // a stopped process runs no handler
			}
		}
		waitFor(killAfter/rounds, t.childless, orphaned)
	}
}

// kill sends SIGKILL until no child is left, because a round can miss a process that is just being
// created. It gives up after a second, because one of another user cannot be killed.
func (t *tree) kill() {
	for try := 0; try < 100 && !isClosed(t.childless); try++ {
		for target := range t.targets(descendants()) {
			_ = syscall.Kill(target, syscall.SIGKILL)
		}
		waitFor(10*time.Millisecond, t.childless, nil)
	}
}
