//go:build !linux

package main

import (
	"os"
	"syscall"
)

// Other systems give orphans to init. So there, a guard signals the process group only as long as
// the command itself runs.

func ownProgram() string {
	path, _ := os.Executable()
	return path
}

func adoptOrphans() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

func continueWhenOrphaned() {}

func takeAlong(int) (forget func()) { return nil }

func leaveToKernel([]os.Signal) {}

func awaitSignalHandlers() {}

func children() []int { return nil }

func descendants() []int { return nil }

func hasChildren() bool { return false }

func isChild(uintptr) bool { return true }

func describeChild() string { return "" }

func sessionOf(pid uintptr) int {
	session, _ := syscall.Getsid(int(pid))
	return session
}
