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

const (
	exitDataError = 65 // EX_DATAERR from sysexits.h

	// Linux limits an environment variable to 128 kB, including its name and terminator.
	maxHeadersBytes = 128<<10 - len("JOBQ_HEADERS=\x00")
)

// stopSignalGrace applies when a command is killed by a stop signal such as SIGTERM. The whole
// service may be stopping, so we wait this long to see whether the worker gets a signal too. It is
// a variable so that tests can extend it.
var stopSignalGrace = time.Second

// commandTarget runs a command for each job.
type commandTarget struct {
	args       []string
	copyOutput bool // --copy-output

	// An executable can exist but fail to start, for example if its interpreter is missing. We only
	// find that out by running a job, so probe returns the cached error until the file changes or
	// brokenUntil passes. The cache is short-lived, since the file may have been only briefly
	// missing.
	mu          sync.Mutex
	brokenFile  os.FileInfo
	brokenUntil time.Time
	brokenErr   error
}

func (p *commandTarget) startError(err error) error {
	return unavailableError{fmt.Errorf("cannot start command %s: %w", p.args[0], err)}
}

// findExecutable resolves the command using PATH, as a shell would.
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
	if err == nil && time.Now().Before(p.brokenUntil) &&
		file.ModTime().Equal(p.brokenFile.ModTime()) {
		return p.brokenErr
	}
	return err
}

func (p *commandTarget) run(
	ctx context.Context, job *jobq.Job, metadata []metadataField,
) ([]byte, error) {
	path, file, err := p.findExecutable()
	if err != nil {
		return nil, err
	}
	if size := len(job.Headers()); size > maxHeadersBytes {
		return nil, jobq.Discard(fmt.Sprintf("the job's headers (%d bytes) exceed the 128 kB that "+
			"JOBQ_HEADERS can hold: move the data into the payload", size))
	}
	stdout := &outputStream{job: job, copyTo: io.Discard, buffering: true}
	stderr := &outputStream{job: job, copyTo: io.Discard}
	if p.copyOutput {
		stdout.copyTo, stderr.copyTo = os.Stdout, os.Stderr
	}
	if deadline, ok := job.Deadline(); ok {
		// The server rejects log lines once the job has timed out, so flush the buffered stdout to
		// the job log when half of the time is up.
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
		err = ctx.Err() // many programs exit with status 0 on SIGTERM without finishing their work
	case err != nil:
		err = p.classifyStartError(err, file)
	case !result.Finished:
		err = signalError{error: errors.New(supervisorName + " died, so the command was killed")}
	case result.Status.ExitStatus() != 0:
		err = exitError(result.Status, stdout.output.tail, stderr.output.tail)
	case storableBytes(stdout.output.head) < len(stdout.output.head):
		stdout.stopBuffering()
		logger{}.Info(fmt.Sprint(job, " had its output cut, because it exceeds 64 kB or is not ",
			"text. All of it is in the job log, and ends with: ", stdout.output.lastLine()))
		return stdout.output.head, nil
	default:
		return stdout.output.head, nil
	}
	stdout.stopBuffering()
	return nil, err
}

// runCommand connects a command's standard streams, runs it, and waits for all of its output. An
// error means that the command did not start, or that ctx was canceled.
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

// classifyStartError returns the job's error for a command that failed to start. If the job itself
// may be the cause, the attempt fails, because releasing the job would pause the worker over and
// over. Anything else is an unavailableError, which doesn't use an attempt.
func (p *commandTarget) classifyStartError(err error, file os.FileInfo) error {
	switch {
	case errors.Is(err, errLargePayload):
		return err
	case errors.Is(err, syscall.E2BIG) || errors.Is(err, syscall.EINVAL): // caused by job metadata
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

// exitError builds the error for a command that exited unsuccessfully. It includes the tails of
// stderr and stdout separately, so that a verbose stdout cannot crowd out the message on stderr.
func exitError(status syscall.WaitStatus, stdout, stderr []byte) error {
	exitReason := fmt.Sprint("exit status ", status.ExitStatus())
	// A shell whose child was killed exits with 128 plus the signal number.
	signal := syscall.Signal(status.ExitStatus() - 128)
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

// inheritedEnv returns the environment to pass on to commands. It omits the signing secret and
// NODE_CHANNEL_FD. Node.js process managers such as pm2 set the latter to one of our file
// descriptors, which would make a Node.js command abort.
func inheritedEnv() []string {
	variables := []string{} // not nil, which os/exec treats as "inherit everything"
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); name != secretEnvVar &&
			name != "NODE_CHANNEL_FD" {
			variables = append(variables, variable)
		}
	}
	return variables
}

// metadataEnv converts job metadata to environment variables, so Jobq-Job-Id becomes JOBQ_JOB_ID.
func metadataEnv(metadata []metadataField) (variables []string) {
	for _, f := range metadata {
		variables = append(variables,
			strings.ToUpper(strings.ReplaceAll(f.name, "-", "_"))+"="+f.value)
	}
	return variables
}
