//go:build go1.21

package jobq

import "log/slog"

func defaultLogger() Logger { return slog.Default() }
