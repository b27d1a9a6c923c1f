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

func copyProgram() (*os.File, error) { return nil, nil }

func adoptOrphans() {}

func continueWhenOrphaned() {}

func commandAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func takeAlong(int) {}

func leaveToKernel([]os.Signal) {}

func awaitSignalHandlers() {}

func children() []int { return nil }

func descendants() []int { return nil }

func hasChildren() bool { return false }

func isChild(int) bool { return true }

func awaitChild(int) int { return -1 }

func forkOfSetsid(int) (fork int, unsure bool) { return 0, false }

func describeChild() string { return "" }
