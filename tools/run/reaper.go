package main

// A reaper is the parent of a guard, and is there to outlive it. It then adopts the processes of
// the job, and kills them. If the reaper dies first, the guard goes on without it.
//
// So no usual kill may hit both. They differ in name, parent, session and even file, because the
// guard runs from a copy of this program, and neither has the command in its arguments.

import (
	"encoding/json"
	"errors"
	"os"
	"os/signal"
	"syscall"
)

const reaperName = "jobq-reaper"

// standReaper starts a guard from the program at path, and passes its own files on to it. It
// returns when the guard and its descendants have ended.
func standReaper(path string) {
	signal.Ignore(stopSignals...)
	becomeSubreaper()
	guard, err := syscall.ForkExec(path, []string{guardName}, &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2, lifelineFD, endingFD}, Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if end := (ending{}); errors.As(err, &end.StartError) {
		_ = json.NewEncoder(os.NewFile(endingFD, "ending")).Encode(end)
		return
	}
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(guard, &status, syscall.WUNTRACED, nil)
		if err == nil && status.Stopped() {
			_ = syscall.Kill(guard, syscall.SIGCONT) // a stopped guard would keep the slot for ever
		} else if err != syscall.EINTR {
			break
		}
	}
	reap(guard, nil).kill()
}
