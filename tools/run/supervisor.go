package main

// Each command runs under a supervisor, which is this program started with another name:
//
//	jobq-run             the worker
//	  jobq-supervisor    one per job, in its own session
//	    ./work.sh        the leader of the job's process group
//
// The supervisor exists to kill that process group when the worker dies. The kernel's parent-death
// signal is not enough, because it does not reach the command's children.

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

const supervisorName = "jobq-supervisor"

// A supervisor inherits two pipes in addition to the command's standard streams.
const (
	controlFD = 3 // from the worker: a byte stops the command, and EOF means that the worker died
	reportFD  = 4 // to the worker: a JSON report once the command starts, and another at the end
)

// These are variables so that tests can extend them.
var (
	killGrace = 2 * time.Second // delay between SIGTERM and SIGKILL
	// orphanGrace is how long a command's children, such as tee, may keep running after it exits.
	orphanGrace = time.Second
)

// stopSignals are the signals that process managers use to stop a service. Images based on php:fpm
// or nginx use SIGQUIT. Apache's SIGWINCH is left out, because resizing a terminal sends it.
var stopSignals = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}

// supervisorReport is the command status that a supervisor sends to the worker.
type supervisorReport struct {
	StartError syscall.Errno
	Group      processGroup
	Finished   bool               // this is the last report, so the fields below are valid
	Stopped    bool               // the supervisor stopped the command at the worker's request
	Status     syscall.WaitStatus // the command's exit status, unless Stopped
	Leftovers  bool               // the command exited, and its children had to be stopped
}

// runSupervised runs a command under a new supervisor, and returns the final report. Canceling ctx
// stops the command. An error means that the command did not start. The command's standard streams
// must be files, because nothing calls Wait: the kernel reaps the worker's children.
func runSupervised(ctx context.Context, command *exec.Cmd) (supervisorReport, error) {
	self, err := executablePath()
	if err != nil {
		return supervisorReport{}, err
	}
	controlReader, controlWriter, err := os.Pipe()
	if err != nil {
		return supervisorReport{}, err
	}
	defer controlReader.Close()
	defer controlWriter.Close()
	reportReader, reportWriter, err := os.Pipe()
	if err != nil {
		return supervisorReport{}, err
	}
	defer reportReader.Close()

	supervisor := &exec.Cmd{
		Path:       self,
		Args:       append([]string{supervisorName, command.Path}, command.Args...),
		Env:        command.Env,
		Stdin:      command.Stdin,
		Stdout:     command.Stdout,
		Stderr:     command.Stderr,
		ExtraFiles: []*os.File{controlReader, reportWriter},
		// Use a new session, so that the job doesn't receive Ctrl-C or other signals sent to the
		// worker's process group.
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	err = supervisor.Start()
	reportWriter.Close()
	if err != nil {
		return supervisorReport{}, err
	}
	_ = supervisor.Process.Release()
	unregister := context.AfterFunc(ctx, func() { _, _ = controlWriter.Write([]byte{0}) })
	defer unregister()
	return awaitReport(reportReader)
}

// awaitReport returns a supervisor's final report. If the supervisor dies first, awaitReport kills
// the command's process group and returns a report that is not Finished.
func awaitReport(pipe io.Reader) (supervisorReport, error) {
	var r supervisorReport
	reports := json.NewDecoder(pipe)
	if reports.Decode(&r) != nil {
		return r, errors.New(supervisorName + " exited early, perhaps because of a process limit")
	}
	if r.StartError != 0 {
		return r, r.StartError
	}
	if reports.Decode(&r) != nil {
		r.Group.kill()
	}
	return r, nil
}

// supervise is the supervisor's main function. It runs the executable at path, and returns once
// the command's process group is empty or has been killed.
func supervise(path string, args []string) {
	// Survive signals sent to the whole service. Avoid signal.Ignore, which the command would
	// inherit.
	signal.Notify(make(chan os.Signal, 1), stopSignals...)
	setProcessName(supervisorName)
	// Zombies still count as members of a process group, and a container's init may not reap them.
	adoptOrphans()
	syscall.CloseOnExec(controlFD)
	syscall.CloseOnExec(reportFD)
	reports := json.NewEncoder(os.NewFile(reportFD, "report"))

	var r supervisorReport
	pid, err := syscall.ForkExec(path, args, &syscall.ProcAttr{
		Env:   os.Environ(),
		Files: []uintptr{0, 1, 2},
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	})
	r.Group = processGroup(pid)
	errors.As(err, &r.StartError)
	_ = reports.Encode(r)
	if err != nil {
		return
	}

	stop, exited := make(chan struct{}), make(chan syscall.WaitStatus, 1)
	go watchWorker(r.Group, stop)
	go reapChildren(pid, exited)
	select {
	case r.Status = <-exited:
		r.Leftovers = !r.Group.awaitEmpty(orphanGrace, stop)
	case <-stop:
		r.Stopped = true
	}
	if r.Stopped || r.Leftovers {
		r.Group.terminate()
	}
	r.Finished = true
	_ = reports.Encode(r)
}

// watchWorker closes stop at the worker's request. If the worker dies, watchWorker kills the group
// without a grace period, because another worker may retry the job right away.
func watchWorker(group processGroup, stop chan<- struct{}) {
	control := os.NewFile(controlFD, "control")
	if _, err := control.Read(make([]byte, 1)); err == nil {
		close(stop)
		_, _ = io.Copy(io.Discard, control)
	}
	group.kill()
}

// reapChildren reaps children until none is left, and sends the command's exit status.
func reapChildren(command int, exited chan<- syscall.WaitStatus) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if pid == command {
			exited <- status
		} else if err != nil && err != syscall.EINTR {
			return
		}
	}
}
