//go:build !go1.21

package jobq

import (
	"fmt"
	"log"
)

func defaultLogger() Logger { return plainLogger{} }

// plainLogger writes to package log, much as the default logger of slog does.
type plainLogger struct{}

func (l plainLogger) Info(message string, args ...any)  { l.print("INFO "+message, args) }
func (l plainLogger) Warn(message string, args ...any)  { l.print("WARN "+message, args) }
func (l plainLogger) Error(message string, args ...any) { l.print("ERROR "+message, args) }

func (plainLogger) print(line string, args []any) {
	for ; len(args) >= 2; args = args[2:] {
		line += fmt.Sprintf(" %v=%v", args[0], args[1])
	}
	log.Print(line)
}
