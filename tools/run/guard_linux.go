package main

import (
	"bytes"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// uptimeClock goes on while the machine sleeps, as leases do.
const uptimeClock = unix.CLOCK_BOOTTIME

// ownProgram returns a path of this program that also works after an upgrade has replaced its file.
func ownProgram() string { return "/proc/self/exe" }

// copiers make a file without a name that can be run. They can return a file along with an error.
var copiers = []func(original io.Reader) (*os.File, error){copyToMemory, copyToDisk}

// copyToMemory makes a copy that nobody can change.
func copyToMemory(original io.Reader) (*os.File, error) {
	const flags = unix.MFD_CLOEXEC | unix.MFD_ALLOW_SEALING
	fd, err := unix.MemfdCreate(guardName, flags|unix.MFD_EXEC)
	if err == syscall.EINVAL { // before Linux 6.3
		fd, err = unix.MemfdCreate(guardName, flags)
	}
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), guardName)
	if _, err = io.Copy(file, original); err == nil {
		_, err = unix.FcntlInt(file.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_GROW|unix.F_SEAL_SHRINK)
	}
	return file, err
}

func copyToDisk(original io.Reader) (*os.File, error) {
	file, err := os.CreateTemp("", guardName)
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err = io.Copy(file, original); err == nil {
		err = file.Chmod(0o500)
	}
	if err != nil {
		return nil, err
	}
	return os.Open(file.Name()) // a file that is open for writing cannot be run
}

func fileInMemory(name string) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	return os.NewFile(uintptr(fd), name), err
}

// resizePipe asks for this capacity, which Linux rounds up. All pipes of a user share a quota.
func resizePipe(fd, size int) { _, _ = unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, size) }

// carry marks this process and its later descendants. The mark is their limit of file locks, which
// Linux has ignored since 2.4.25 (getrlimit(2)). Unlike a variable or a session, it outlasts env -i
// and setsid.
func (m mark) carry() {
	_ = unix.Prlimit(0, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: uint64(m), Max: unix.RLIM_INFINITY}, nil)
}

// marksFail returns true if a hard limit leaves no room for a mark.
func marksFail() bool {
	var locks unix.Rlimit
	return unix.Getrlimit(unix.RLIMIT_LOCKS, &locks) == nil && locks.Max != unix.RLIM_INFINITY
}

// eachCarrier visits the other processes with this mark, also zombies. It begins with the newest,
// which may be about to fork and exit.
func (m mark) eachCarrier(visit func(pid int)) {
	proc, _ := os.Open("/proc")
	defer proc.Close()
	names, _ := proc.Readdirnames(0)
	digits := []byte(" " + strconv.FormatUint(uint64(m), 10) + " ")
	for i := len(names) - 1; i >= 0; i-- {
		if limits, _ := os.ReadFile("/proc/" + names[i] + "/limits"); bytes.Contains(limits, digits) {
			for _, pid := range idsOf(names[i : i+1]) {
				if pid != os.Getpid() {
					visit(pid)
				}
			}
		}
	}
}

// adoptOrphans makes this process the parent of each descendant that loses its own, also after setsid.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// adoptionFails returns true if adoptOrphans would fail, as it does in some emulators.
func adoptionFails() bool {
	var is int32
	_, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, unix.PR_GET_CHILD_SUBREAPER, uintptr(unsafe.Pointer(&is)), 0)
	return errno != 0
}

// diesWithParent returns the attributes of a child that dies with this thread.
func diesWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// signalOnChange has the kernel send a signal when a pipe or socket gets data or loses its other
// end. The target is as for kill, but is never a later process or group with the same id.
func signalOnChange(fd, target int, signal syscall.Signal) {
	_, _ = unix.FcntlInt(uintptr(fd), syscall.F_SETOWN, target)
	_, _ = unix.FcntlInt(uintptr(fd), syscall.F_SETSIG, int(signal))
	_, _ = unix.FcntlInt(uintptr(fd), syscall.F_SETFL, syscall.O_ASYNC)
}

// signalAtExit has the kernel signal a target, as for kill, when this process ends. Either end of
// the pipe can be the first to close. The result frees the pipe, for when the target is gone. It is
// nil if files are scarce, because the guard must still be able to read /proc.
func signalAtExit(target int, signal syscall.Signal) (forget func()) {
	var ends [2]int
	if syscall.Pipe2(ends[:], syscall.O_CLOEXEC) != nil {
		return nil
	}
	forget = func() { _, _ = syscall.Close(ends[0]), syscall.Close(ends[1]) }
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil || uint64(ends[1]) > files.Cur/2 {
		forget()
		return nil
	}
	resizePipe(ends[0], 1)
	signalOnChange(ends[0], target, signal)
	signalOnChange(ends[1], target, signal)
	return forget
}

// newKillTimer returns a function that has the kernel kill this process after a time, which must be
// positive. Each call replaces the one before.
func newKillTimer() (dieAfter func(time.Duration)) {
	event := struct { // a struct sigevent with SIGEV_SIGNAL
		_      uintptr
		signal int32
		_      [64]byte
	}{signal: int32(syscall.SIGKILL)}
	timer := int32(-1)
	_, _, _ = syscall.RawSyscall(syscall.SYS_TIMER_CREATE, uptimeClock,
		uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&timer)))
	return func(d time.Duration) {
		when := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
		_, _, _ = syscall.RawSyscall6(syscall.SYS_TIMER_SETTIME, uintptr(timer), 0, uintptr(unsafe.Pointer(&when)), 0, 0, 0)
	}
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

// childrenInProc returns the names of the children of this process. Not all kernels have lists of
// them, but only those show a child that the option hidepid of /proc hides.
func childrenInProc() (names []string) {
	if names = listedChildren("self"); len(names) > 0 || !hasChildren() {
		return names
	}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && isChild(pid) {
			names = append(names, entry.Name())
		}
	}
	return names
}

// children returns the ids of the children of this process.
func children() []int { return idsOf(childrenInProc()) }

// descendants returns the ids of the children that match, or of all for nil, and of the processes
// below them. Without lists, it has only the children.
func descendants(matches func(child int) bool) []int {
	var names []string
	for _, name := range childrenInProc() {
		if ids := idsOf([]string{name}); matches == nil || len(ids) > 0 && matches(ids[0]) {
			names = append(names, name)
		}
	}
	for i := 0; i < len(names); i++ {
		names = append(names, listedChildren(names[i])...)
	}
	return idsOf(names)
}

// findZombie returns a child that has ended, or 0, and does not reap it. The arguments and the
// error are those of waitid.
func findZombie(idType, id, options int) (pid int, err error) {
	var info unix.Siginfo
	err = unix.Waitid(idType, id, &info, options|unix.WEXITED|unix.WNOWAIT, nil)
	type childInfo struct {
		_   [3]int32
		_   [0]uintptr // aligns the union of siginfo_t
		pid int32
	}
	return int((*childInfo)(unsafe.Pointer(&info)).pid), err
}

func hasChildren() bool {
	_, err := findZombie(unix.P_ALL, 0, unix.WNOHANG)
	return err == nil
}

func isChild(pid int) bool {
	_, err := findZombie(unix.P_PID, pid, unix.WNOHANG)
	return err == nil
}

// awaitChild returns the child to reap next, which is the preferred one if that has ended. It
// returns -1 if there are no children.
func awaitChild(preferred int) int {
	for {
		pid, err := findZombie(unix.P_ALL, 0, 0)
		if ended, _ := findZombie(unix.P_PID, preferred, unix.WNOHANG); ended != 0 {
			return ended
		} else if err == nil {
			return pid
		} else if err != syscall.EINTR {
			return -1
		}
	}
}

// programOf returns the name of the program in a process, also in a zombie, and whether it has only
// come by a fork, with no exec. It returns nothing for a hidden process. proc(5) describes the file.
func programOf(process string) (name string, onlyForked bool) {
	const flagsField, forkNoExec = 9, 0x40
	text, err := os.ReadFile("/proc/" + process + "/stat")
	begin, end := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if err != nil || begin < 0 {
		return "", false
	}
	flags, _ := strconv.ParseUint(strings.Fields(string(text[end+1:]))[flagsField-3], 10, 64)
	return string(text[begin+1 : end]), flags&forkNoExec != 0
}

// hasSetsid has the names of setsid and of the programs that contain it.
var hasSetsid = map[string]bool{"setsid": true, "busybox": true, "toybox": true}

// setsidHasForked returns true if the command, a zombie, may have ended as setsid, and a child may
// be its fork. That first has its arguments, then begins a session, and then calls exec. The agents
// of ssh and gpg, which setsid --wait can leave behind, begin their sessions without an exec.
func setsidHasForked(command int) bool {
	var isSetsid, hasFork bool
	for _, process := range childrenInProc() {
		args, _ := os.ReadFile("/proc/" + process + "/cmdline")
		name, onlyForked := programOf(process)
		for _, pid := range idsOf([]string{process}) {
			if session, _ := unix.Getsid(pid); pid == command {
				isSetsid = hasSetsid[name]
			} else if session == pid {
				hasFork = hasFork || hasSetsid[name] || !onlyForked
			} else if hasSetsid[name] {
				hasFork = hasFork || namesSetsid(strings.Split(string(args), "\x00"))
			}
		}
	}
	return isSetsid && hasFork
}

// describeChild names a child for a message, as far as /proc tells. It is empty if there is none.
func describeChild() string {
	if names := childrenInProc(); len(names) > 0 {
		if name, _ := programOf(names[0]); name != "" {
			return "the process " + strconv.Quote(name)
		}
	}
	if hasChildren() {
		return "a process"
	}
	return ""
}
