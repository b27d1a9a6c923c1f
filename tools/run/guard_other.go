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

func adoptionFails() bool { return false }

func signalOnChange(int, int, syscall.Signal) {}

func diesWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

func takeAlong(int) {}

func leaveToKernel([]os.Signal) {}

func awaitSignalHandlers() {}

func children() []int { return nil }

func descendants(func(int) bool) []int { return nil }

func hasChildren() bool { return false }

func isChild(int) bool { return true }

func awaitChild(int) int { return -1 }

func setsidHasForked(int) bool { return false }

func describeChild() string { return "" }
