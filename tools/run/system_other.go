//go:build !linux

package main

// Portable fallbacks for the functions in system_linux.go.

import (
	"errors"
	"os"
)

func executablePath() (string, error) { return os.Executable() }

func setProcessName(string) {}

func adoptOrphans() {}

func createMemoryFile(string) (*os.File, error) { return nil, errors.ErrUnsupported }

func resizePipe(int, int) {}
