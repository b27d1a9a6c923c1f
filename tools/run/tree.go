package main

// The processes of a job, as its guard starts, finds and ends them.

import (
	"os"
	"runtime/debug"
	"strconv"
	"syscall"
	"time"
)

// firstLook is when a guard first looks for new process groups. Only tests change it. Most are
// created at the start, so the pause then doubles until it is a second.
var firstLook = time.Second / 16

// tree is a command with all of its descendants.
type tree struct {
	pid   int // of the command
	group int // in which the command has started
}

// startCommand starts a command in a new process group. The caller must be locked to its thread,
// and reap no children until this returns.
//
// The command does not lead its group, just as if a script had started it. A leader cannot begin a
// session, so the program setsid would fork, and exit with 0 before the work has begun.
func startCommand(path string, args []string) (t tree, err error) {
	leader, err := startSentinel(&syscall.SysProcAttr{Setpgid: true})
	if err != nil {
		return t, err
	}
	defer leader.remove()
	_ = syscall.Kill(leader.pid, syscall.SIGKILL) // its group exists until it is reaped
	t.group = leader.pid
	takeAlong(t.group)
	attributes := adoptOrphans()
	attributes.Setpgid, attributes.Pgid = true, t.group
	t.pid, err = syscall.ForkExec(path, args,
		&syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: attributes})
	if err == nil {
		takeAlong(t.pid) // the group that it may create, as the program timeout does
	}
	return t, err
}

// targets returns the arguments for kill that reach the command and these other processes: their
// groups, as negative numbers, but those in the group of the guard one by one. It has no group
// without a process of the tree, because such an id can be another's by now.
func (t tree) targets(pids []int) map[int]bool {
	targets := map[int]bool{}
	if isChild(uintptr(t.pid)) {
		pids = append(pids, t.pid)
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

// firstGroup returns the processes of the group in which the command has started.
func (t tree) firstGroup() (pids []int) {
	for _, pid := range descendants() {
		if group, _ := syscall.Getpgid(pid); group == t.group {
			pids = append(pids, pid)
		}
	}
	return pids
}

// followGroups has the kernel kill each group of the tree when this process ends. It never returns.
// The kernel tells no process when a descendant creates a group, so this has to look.
func (t tree) followGroups() {
	known := map[int]func(){}
	debug.SetGCPercent(10) // hundreds of guards would each keep megabytes of garbage
	for pause := firstLook; ; {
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
		for target := range t.targets(descendants()) {
			if target < 0 && target != -t.group && known[target] == nil {
				if forget := takeAlong(-target); forget != nil {
					known[target] = forget
				}
			}
		}
	}
}

// end sends SIGTERM, and SIGKILL after killAfter or when orphaned is closed. SIGTERM goes once to
// the first group and to that of each child, also of one that is adopted meanwhile. Other groups
// get it from their parents, such as tini. A second SIGTERM makes many programs end at once.
func (t tree) end(childless, orphaned <-chan struct{}) {
	const rounds = 8
	warned := map[int]bool{}
	for round := 0; round < rounds && !isClosed(childless) && !isClosed(orphaned); round++ {
		for target := range t.targets(append(children(), t.firstGroup()...)) {
			if !warned[target] {
				warned[target] = true
				_ = syscall.Kill(target, syscall.SIGTERM)
				_ = syscall.Kill(target, syscall.SIGCONT) // a stopped process runs no handler
			}
		}
		waitFor(killAfter/rounds, childless, orphaned)
	}
	// A round can miss a process that is just being created. One of another user cannot be killed.
	for try := 0; try < 100 && !isClosed(childless); try++ {
		for target := range t.targets(descendants()) {
			if target < 0 || try > 0 { // the sentinel is the last
				_ = syscall.Kill(target, syscall.SIGKILL)
			}
		}
		waitFor(10*time.Millisecond, childless, nil)
	}
}

// killSession ends what a guard has left behind, because it was killed itself. It spares the caller.
func killSession(guard int) {
	for try := 0; try < 100; try++ {
		pids := processes(func(pid uintptr) bool { return sessionOf(pid) == guard && int(pid) != os.Getpid() })
		if len(pids) == 0 {
			return
		}
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// processes returns the ids that match. Hundreds of guards can ask at once, so a match should be a
// system call, and not the reading of a file.
func processes(matches func(pid uintptr) bool) (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && matches(uintptr(pid)) {
			pids = append(pids, pid)
		}
	}
	return pids
}
