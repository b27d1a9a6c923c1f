package main

import (
	"bytes"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

// ownProgram returns a path of this program that also works after an upgrade has replaced its file.
func ownProgram() string { return "/proc/self/exe" }

// adoptOrphans makes this process the parent of each descendant that loses its own, also after
// setsid. It returns the attributes of a command that dies with this thread.
func adoptOrphans() *syscall.SysProcAttr {
	const setChildSubreaper = 36
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, setChildSubreaper, 1, 0)
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// continueWhenOrphaned wakes this process if it is stopped when its parent dies. The caller must be
// locked to its thread.
func continueWhenOrphaned() {
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_PDEATHSIG, uintptr(syscall.SIGCONT), 0)
}

// takeAlong has the kernel kill a process group when this process ends, even by SIGKILL. When one
// end of a pipe closes, the other sends the signal, and never to a later group with the same id.
// The result frees the pipe, for when the group is gone. It is nil if files are scarce.
func takeAlong(group int) (forget func()) {
	var ends [2]int
	if syscall.Pipe2(ends[:], syscall.O_CLOEXEC) != nil {
		return nil
	}
	forget = func() { _, _ = syscall.Close(ends[0]), syscall.Close(ends[1]) }
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil || uint64(ends[1]) > files.Cur/2 {
		forget() // the guard must still be able to read /proc
		return nil
	}
	set := func(fd, what, value int) {
		_, _, _ = syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), uintptr(what), uintptr(value))
	}
	for _, fd := range ends {
		set(fd, syscall.F_SETOWN, -group)
		set(fd, syscall.F_SETSIG, int(syscall.SIGKILL))
		set(fd, syscall.F_SETFL, syscall.O_ASYNC)
	}
	return forget
}

// leaveToKernel gives signals their default action. The kill then fixes the exit status of this
// process at once. The handler of Go, which signal.Reset keeps, could lose a race with the exit.
func leaveToKernel(signals []os.Signal) {
	const setSize = 8
	var action [4]uint64 // a struct sigaction with SIG_DFL
	for _, s := range signals {
		_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(s.(syscall.Signal)),
			uintptr(unsafe.Pointer(&action)), 0, setSize, 0, 0)
	}
}

// awaitSignalHandlers returns when the runtime has handled the signals that were sent before the
// call. The caller must be locked to its thread. Any thread can take a signal, and lose its CPU
// before the handler has run. But it does not sleep from the kill to the end of the handler.
func awaitSignalHandlers() {
	const tasks = "/proc/self/task/"
	threads, _ := os.ReadDir(tasks)
	self, _ := os.Readlink("/proc/thread-self") // /proc can be that of another namespace
	own, limit := path.Base(self), time.Now().Add(killAfter)
	pause := syscall.NsecToTimespec(int64(50 * time.Microsecond))
	for _, thread := range threads {
		for thread.Name() != own && time.Now().Before(limit) {
			status, err := os.ReadFile(tasks + thread.Name() + "/status")
			if err != nil || bytes.Contains(status, []byte("\nState:\tS")) {
				break
			}
			_ = syscall.Nanosleep(&pause, nil) // time.Sleep would wake other threads
		}
	}
}

// listedChildren returns what /proc lists as the children of a process, if the kernel has such lists.
func listedChildren(process string) (names []string) {
	tasks := "/proc/" + process + "/task/"
	threads, _ := os.ReadDir(tasks)
	for _, thread := range threads {
		text, _ := os.ReadFile(tasks + thread.Name() + "/children")
		names = append(names, strings.Fields(string(text))...)
	}
	return names
}

// idsInNamespaces returns the ids of a process, from the namespace of /proc inwards.
func idsInNamespaces(process string) []string {
	status, _ := os.ReadFile("/proc/" + process + "/status")
	_, rest, _ := strings.Cut(string(status), "\nNSpid:")
	line, _, _ := strings.Cut(rest, "\n")
	return strings.Fields(line)
}

// idsOf turns names in /proc into process ids. They differ if /proc is that of an outer namespace.
func idsOf(names []string) (pids []int) {
	depth := len(idsInNamespaces("self")) - 1
	for _, name := range names {
		if depth > 0 {
			ids := idsInNamespaces(name)
			if len(ids) <= depth {
				continue
			}
			name = ids[depth]
		}
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// children returns the ids of the children of this process. Not all kernels have lists of them, but
// only those show a child that the option hidepid of /proc hides.
func children() []int {
	if names := listedChildren("self"); len(names) > 0 {
		return idsOf(names)
	}
	return processes(isChild)
}

// descendants returns the ids of the processes below this one. Without lists, it has only children.
func descendants() []int {
	names := listedChildren("self")
	if len(names) == 0 {
		return children()
	}
	for i := 0; i < len(names); i++ {
		names = append(names, listedChildren(names[i])...)
	}
	return idsOf(names)
}

// The values of idtype_t for waitid.
const (
	anyChild = iota
	byID
)

func hasChild(idType, id uintptr) bool {
	const onlyLook = syscall.WEXITED | syscall.WNOHANG | syscall.WNOWAIT
	_, _, errno := syscall.RawSyscall6(syscall.SYS_WAITID, idType, id, 0, onlyLook, 0, 0)
	return errno == 0
}

func hasChildren() bool        { return hasChild(anyChild, 0) }
func isChild(pid uintptr) bool { return hasChild(byID, pid) }

// describeChild names a child for a message, as far as /proc tells. It is empty if there is none.
func describeChild() string {
	if names := listedChildren("self"); len(names) > 0 {
		if name, err := os.ReadFile("/proc/" + names[0] + "/comm"); err == nil {
			return "the process " + strconv.Quote(strings.TrimSuffix(string(name), "\n"))
		}
	}
	if hasChildren() {
		return "a process"
	}
	return ""
}

// sessionOf returns the session of a process, or of this one for 0. It is -1 if there is none.
func sessionOf(pid uintptr) int {
	session, _, _ := syscall.RawSyscall(syscall.SYS_GETSID, pid, 0, 0)
	return int(session)
}
