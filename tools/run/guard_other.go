//go:build !linux

package main

import (
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Other systems give orphans to init. So there, a guard signals the process group only as long as
// the command itself runs.

const uptimeClock = unix.CLOCK_MONOTONIC

func ownProgram() string {
	path, _ := os.Executable()
	return path
}

var copiers []func(io.Reader) (*os.File, error)

func fileInMemory(string) (*os.File, error) { return nil, syscall.ENOSYS }

func resizePipe(int, int) {}

func (mark) carry() {}

func marksFail() bool { return false }

func (mark) eachCarrier(func(int)) {}

func adoptOrphans() {}

func adoptionFails() bool { return false }

func signalOnChange(int, int, syscall.Signal) {}

func diesWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

func signalAtExit(int, syscall.Signal) func() { return nil }

func newKillTimer() func(time.Duration) { return func(time.Duration) {} }

func leaveToKernel([]os.Signal) {}

func awaitSignalHandlers() {}

func children() []int { return nil }

func descendants(func(int) bool) []int { return nil }

func hasChildren() bool { return false }

func isChild(int) bool { return true }

func awaitChild(int) int { return -1 }

func setsidHasForked(int) bool { return false }

func describeChild() string { return "" }
