package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"jobq"
)

const exitDataError = 65 // EX_DATAERR of sysexits.h

// stopSignalGrace is how long after a command the worker may receive a signal sent to the whole service.
// It is a variable so that tests can extend it.
var stopSignalGrace = time.Second

// commandTarget is the target that runs a command for each job.
type commandTarget struct {
	args       []string
	copyOutput bool // --copy-output

	// A file can be found and still not start, as a script without its interpreter. Only a job
	// can show that, so the probe believes the last start until the file changes, or for a while.
	// That is short, because the file itself may only have been missing for a moment.
	mu          sync.Mutex
	brokenFile  os.FileInfo
	brokenUntil time.Time
	brokenErr   error
}

func (p *commandTarget) startError(err error) error {
	return unavailableError{fmt.Errorf("cannot start command %s: %w", p.args[0], err)}
}

// findExecutable looks for the command as a shell does.
func (p *commandTarget) findExecutable() (path string, file os.FileInfo, err error) {
	if path, err = exec.LookPath(p.args[0]); err == nil {
		file, err = os.Stat(path)
	}
	if err != nil {
		err = p.startError(errors.Unwrap(err))
	}
	return path, file, err
}

func (p *commandTarget) probe() error {
	_, file, err := p.findExecutable()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && time.Now().Before(p.brokenUntil) && file.ModTime().Equal(p.brokenFile.ModTime()) {
		return p.brokenErr
	}
	return err
}

func (p *commandTarget) run(ctx context.Context, job *jobq.Job, metadata []metadataField) ([]byte, error) {
	path, file, err := p.findExecutable()
	if err != nil {
		return nil, err
	}
	stdout := &outputStream{job: job, copyTo: io.Discard, buffering: true}
	stderr := &outputStream{job: job, copyTo: io.Discard}
	if p.copyOutput {
		stdout.copyTo, stderr.copyTo = os.Stdout, os.Stderr
	}
	if deadline, ok := job.Deadline(); ok {
		// The server accepts no log lines after a timeout, so stdout cannot be held until then.
		timer := time.AfterFunc(time.Until(deadline)/2, stdout.stopBuffering)
		defer timer.Stop()
	}
	env := append(inheritedEnv(), metadataEnv(metadata)...)
	command := &exec.Cmd{Path: path, Args: p.args, Env: env}
	result, err := runCommand(ctx, command, job.Payload(), stdout, stderr)
	if result.Leftovers {
		_ = job.Log("jobq-run stopped background processes that the command left running")
	}
	switch {
	case ctx.Err() != nil && (result.Stopped || err != nil):
		err = ctx.Err() // many programs exit with 0 after SIGTERM, in the middle of their work
	case err != nil:
		err = p.classifyStartError(err, file)
	case !result.Finished:
		err = signalError{error: errors.New(supervisorName + " died, so the command was killed")}
	case result.Status.ExitStatus() != 0:
		err = exitError(result.Status, stdout.output.tail, stderr.output.tail)
	case len(stdout.output.head) > maxResultBytes:
		logger{}.Info(fmt.Sprint(job, " has no result, because its stdout exceeds 64 kB.",
			" The output is in the job log, and ends with: ", stdout.output.lastLine()))
	default:
		return stdout.output.head, nil
	}
	stdout.stopBuffering()
	return nil, err
}

// runCommand connects a command's standard streams, runs it, and waits for all of its output. An error
// means that the command did not start, or that ctx was canceled.
func runCommand(
	ctx context.Context, command *exec.Cmd, payload []byte, stdout, stderr *outputStream,
) (result supervisorReport, err error) {
	stdin, err := payloadStdin(payload)
	if err != nil {
		return result, err
	}
	defer stdin.Close()
	for _, s := range []*outputStream{stdout, stderr} {
		if err := s.open(); err != nil {
			return result, err
		}
		defer func() { err = cmp.Or(err, s.close(ctx)) }()
	}
	command.Stdin, command.Stdout, command.Stderr = stdin, stdout.writer, stderr.writer
	return runSupervised(ctx, command)
}

// classifyStartError returns the job's error for a command that did not start. The attempt counts only
// if the job may be the cause. Releasing such a job would pause the worker over and over.
func (p *commandTarget) classifyStartError(err error, file os.FileInfo) error {
	switch {
	case errors.Is(err, errLargePayload):
		return err
	case errors.Is(err, syscall.E2BIG) || errors.Is(err, syscall.EINVAL): // the job's variables
		return errors.New(p.startError(err).Error())
	case err == syscall.ENOEXEC || err == syscall.ENOENT:
		const hint = "check the interpreter in its #! line"
		err = p.startError(fmt.Errorf("%w (%s)", err, hint))
		p.mu.Lock()
		defer p.mu.Unlock()
		p.brokenFile, p.brokenUntil, p.brokenErr = file, time.Now().Add(5*time.Second), err
		return err
	}
	return p.startError(err)
}

// exitError returns the error of a command that did not exit with 0. Each stream has its own tail
// in the error, so that a verbose stdout cannot push out the reason on stderr.
func exitError(status syscall.WaitStatus, stdout, stderr []byte) error {
	exitReason := fmt.Sprint("exit status ", status.ExitStatus())
	signal := syscall.Signal(status.ExitStatus() - 128) // as a shell reports the signal of its child
	if status.Signaled() {
		signal = status.Signal()
		exitReason = fmt.Sprintf("signal %d (%v)", signal, signal)
	}
	message := withExcerpt(exitReason, slices.Concat(bytes.TrimSpace(stderr), []byte("\n"), stdout))
	switch {
	case status.ExitStatus() == exitDataError:
		return jobq.Discard(message)
	case slices.Contains(stopSignals, os.Signal(signal)):
		return signalError{error: errors.New(message), shutdownWait: stopSignalGrace}
	case status.Signaled() || signal == syscall.SIGKILL:
		return signalError{error: errors.New(message)}
	}
	return errors.New(message)
}

// inheritedEnv are those of this process without the secret. A parent in Node.js, such as
// pm2, names a file of this process in NODE_CHANNEL_FD, and a command in Node.js would abort on it.
func inheritedEnv() []string {
	variables := []string{} // for package exec, nil means all
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); name != secretEnvVar && name != "NODE_CHANNEL_FD" {
			variables = append(variables, variable)
		}
	}
	return variables
}

// metadataEnv has a variable for each fact.
func metadataEnv(metadata []metadataField) (variables []string) {
	for _, f := range metadata {
		variables = append(variables, strings.ToUpper(strings.ReplaceAll(f.name, "-", "_"))+"="+f.value)
	}
	return variables
}
