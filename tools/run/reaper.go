package main

// The reaper starts the guards of a worker, and is there to outlive them. If one is killed, it
// adopts the processes of that job, and kills them. If it dies first, the guards kill their jobs.
//
// So no usual kill may hit both at once. They differ in name, session, directory and even file,
// because the guards run from a copy of this program. Neither has the command in its arguments, and
// neither is a descendant of the worker, because a kill of that tree misses a process that is just
// starting.

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
)

const (
	reaperName = "orphan-reaper"
	requestFD  = 3 // a socket of the reaper; each byte on it comes with the files of a new guard
)

// copyPath is the file copyFD as a program.
var copyPath = fmt.Sprint("/proc/self/fd/", copyFD)

// reaperLink is what a worker knows of its reaper. Only wake may be called concurrently.
type reaperLink struct {
	guardCopy *os.File // nil if guards run from the file of this program
	requests  *os.File // nil until the process has been started
	group     atomic.Int32
}

// copyForGuards returns a copy of this program, or nil. A system can forbid each kind.
func copyForGuards() (file *os.File) {
	var err error
	for _, makeCopy := range copiers {
		if file, err = tryCopy(makeCopy); err == nil {
			return file
		}
	}
	if err != nil {
		logger{}.Warn(fmt.Sprint("jobq-run cannot run a copy of itself from memory or from TMPDIR: ", err,
			". So kill it by its process id: a new process of a job can survive a SIGKILL of all that runs from its file"))
	}
	return nil
}

// tryCopy returns a copy of this program if it can be made and run.
func tryCopy(makeCopy func(original io.Reader) (*os.File, error)) (*os.File, error) {
	original, err := os.Open(ownProgram())
	if err != nil {
		return nil, err
	}
	defer original.Close()
	file, err := makeCopy(original)
	if err == nil {
		trial := &exec.Cmd{Path: copyPath, Args: []string{sentinelName}, ExtraFiles: []*os.File{copyFD - 3: file}}
		err = trial.Run()
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// startGuard asks for a guard with these files. It starts the reaper if there is none.
func (r *reaperLink) startGuard(files []*os.File) error {
	var fds []int
	for _, file := range files {
		fds = append(fds, int(file.Fd()))
	}
	send := func() error {
		return syscall.Sendmsg(int(r.requests.Fd()), []byte{0}, syscall.UnixRights(fds...), nil, 0)
	}
	if r.requests != nil {
		if send() == nil {
			return nil
		}
		logger{}.Warn("the process " + reaperName + " has died, so jobq-run starts a new one")
	}
	if err := r.start(); err != nil {
		return err
	}
	return send()
}

// wake continues a reaper that has been stopped, because it would keep all slots for ever.
func (r *reaperLink) wake() { _ = syscall.Kill(-int(r.group.Load()), syscall.SIGCONT) }

// start starts a new reaper.
func (r *reaperLink) start() error {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	syscall.CloseOnExec(ends[0])
	syscall.CloseOnExec(ends[1])
	ours, theirs := os.NewFile(uintptr(ends[0]), "requests"), os.NewFile(uintptr(ends[1]), "requests")
	defer theirs.Close()
	process := &exec.Cmd{
		Path: ownProgram(), Args: []string{reaperName, ownProgram()}, Env: inheritedVariables(),
		ExtraFiles:  []*os.File{requestFD - 3: theirs, copyFD - 3: r.guardCopy},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if r.guardCopy != nil {
		process.Args[1] = copyPath
	}
	if err := process.Start(); err != nil {
		ours.Close()
		return err
	}
	r.requests.Close()
	r.requests = ours
	r.group.Store(int32(process.Process.Pid))
	return process.Process.Release()
}

// dismiss lets the reaper exit, and waits a moment for that. It has the file of this program open,
// and all that the worker has inherited, such as a lock.
func (r *reaperLink) dismiss() {
	if r.requests == nil || syscall.Shutdown(int(r.requests.Fd()), syscall.SHUT_WR) != nil {
		return
	}
	gone := make(chan struct{})
	go func(requests *os.File) { defer close(gone); _, _ = requests.Read(make([]byte, 1)) }(r.requests)
	waitFor(killAfter, gone, nil)
}

// guards is what a reaper knows of its children.
type guards struct {
	alive int            // becomes reaperFD; it is a pipe whose other end only the reaper has
	open  sync.WaitGroup // counts the reports
	mu    sync.Mutex

	// reports has the file endingFD of each living guard, by its process id. The worker waits for
	// the end of that file, so the slot of a job is not free before the reaper has closed it.
	reports map[int]*os.File
}

// standReaper is the process itself. It starts guards from the program in its argument, and
// returns when the worker and all of them have ended.
func standReaper() {
	signal.Ignore(stopSignals...)
	if syscall.Getpgrp() == os.Getpid() { // the child of the worker only starts the real reaper
		_, _ = syscall.ForkExec(ownProgram(), os.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}})
		return
	}
	standBy(requestFD)
	var alive [2]int
	if syscall.Pipe(alive[:]) != nil {
		return
	}
	syscall.CloseOnExec(alive[0])
	syscall.CloseOnExec(alive[1])
	g := &guards{alive: alive[0], reports: map[int]*os.File{}}
	defer g.open.Wait()
	changed := make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGCHLD)
	go func() {
		for range changed {
			g.collect()
		}
	}()
	control := make([]byte, syscall.CmsgSpace(4*guardFiles))
	for {
		size, controlSize, _, _, err := syscall.Recvmsg(requestFD, make([]byte, 1), control, 0)
		if size <= 0 && err != syscall.EINTR {
			return
		}
		if messages, _ := syscall.ParseSocketControlMessage(control[:controlSize]); len(messages) > 0 {
			fds, _ := syscall.ParseUnixRights(&messages[0])
			g.start(os.Args[1], fds)
		}
	}
}

// start starts a guard with these files, and takes them over. Near a limit of files, some are missing.
func (g *guards) start(path string, fds []int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	attributes := &syscall.ProcAttr{Env: os.Environ(), Sys: &syscall.SysProcAttr{Setsid: true}}
	for i, fd := range fds {
		syscall.CloseOnExec(fd)
		attributes.Files = append(attributes.Files, uintptr(fd))
		if i != endingFD {
			defer syscall.Close(fd)
		}
	}
	if len(fds) < guardFiles {
		return
	}
	attributes.Files = append(attributes.Files, uintptr(g.alive))
	report := os.NewFile(uintptr(fds[endingFD]), "ending")
	pid, err := syscall.ForkExec(path, []string{guardName}, attributes)
	if err != nil {
		report.Close()
		return
	}
	g.reports[pid] = report
	g.open.Add(1)
}

// collect reaps the children that have ended, and frees the slots of those that were guards.
func (g *guards) collect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		var status syscall.WaitStatus
		pid, _ := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if pid <= 0 {
			return
		}
		if report := g.reports[pid]; report != nil {
			delete(g.reports, pid)
			go func() {
				if status.ExitStatus() != 0 {
					killAll(g.adopted)
				}
				report.Close()
				g.open.Done()
			}()
		}
	}
}

// adopted returns the processes that are below no guard.
func (g *guards) adopted() (pids []int, some bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	pids = descendants(func(child int) bool { return g.reports[child] == nil })
	return pids, len(pids) > 0
}
