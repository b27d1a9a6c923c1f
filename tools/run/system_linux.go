package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// executablePath returns a path to the running executable. The path stays valid when a deploy
// replaces or removes the file, so a worker and its supervisors are always the same version.
func executablePath() (string, error) { return "/proc/self/exe", nil }

// setProcessName sets the name that ps and pkill see, which would otherwise be "exe".
func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// adoptOrphans makes this process the parent of its orphaned descendants.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// createMemoryFile returns an anonymous file that needs no writable file system.
func createMemoryFile(name string) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	return os.NewFile(uintptr(fd), name), err
}

// resizePipe requests a capacity in bytes. Linux refuses if the user's pipe quota is used up.
func resizePipe(fd, size int) { _, _ = unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, size) }
