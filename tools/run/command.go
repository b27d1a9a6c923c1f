package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"jobq"
)

const (
	exitDataError = 65      // EX_DATAERR of sysexits.h
	maxLine       = 4 << 10 // bytes of a line in the log of a job; a longer one is split
)

// errCrowded keeps a command from starting with too little of its time left.
var errCrowded = errors.New("the job has waited a tenth of its timeout for other commands to start")

// program is the target that runs a command for each job, below a guard.
type program struct {
	args []string

	starting sync.Mutex // One guard starts at a time. Near a limit of processes, several would all fail.
	reaper   reaperLink
	crowded  sync.Once
	leftover sync.Once

	// A file can be found and still not start, as a script without its interpreter. Only a job
	// can show that, so the probe believes the last start until the file changes, or for a while.
	// That is short, because the file itself may only have been missing for a moment.
	mu          sync.Mutex
	brokenFile  os.FileInfo
	brokenUntil time.Time
	brokenBy    error
}

// newProgram returns the target for a command, and warns of what the system lacks for it.
func newProgram(args []string) *program {
	if adoptionFails() {
		logger{}.Warn("this kernel or emulator has no subreapers, so the children of a command can outlast their job")
	}
	if marksFail() {
		logger{}.Warn("ulimit -Hx is not unlimited, so a new process of a job can survive a SIGKILL of both " +
			reaperName + " and " + guardName)
	}
	return &program{args: args, reaper: reaperLink{guardCopy: copyForGuards()}}
}

func (p *program) close() {
	p.starting.Lock()
	defer p.starting.Unlock()
	p.reaper.dismiss()
}

func (p *program) cannotStart(err error) error {
	return away{fmt.Errorf("the command %s cannot be started: %w", p.args[0], err)}
}

// find looks for the command as a shell does.
func (p *program) find() (path string, file os.FileInfo, err error) {
	if path, err = exec.LookPath(p.args[0]); err == nil {
		file, err = os.Stat(path)
	}
	if err != nil {
		err = p.cannotStart(errors.Unwrap(err))
	}
	return path, file, err
}

func (p *program) probe() error {
	_, file, err := p.find()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && time.Now().Before(p.brokenUntil) && file.ModTime().Equal(p.brokenFile.ModTime()) {
		return p.brokenBy
	}
	return err
}

func (p *program) run(ctx context.Context, job *jobq.Job, facts []fact) ([]byte, error) {
	path, file, err := p.find()
	if err != nil {
		return nil, err
	}
	var stdout, stderr capture
	end, err := p.runGuarded(ctx, job, append([]string{path}, p.args...), variablesOf(facts),
		func(r io.Reader) { _, _ = io.Copy(&stdout, r) },
		func(r io.Reader) { logLines(job, io.TeeReader(r, &stderr)) })
	if end.StartError != 0 {
		err = end.StartError
	}
	if end.Forbidden {
		const what = " has left a process of another user running, which jobq-run may not kill"
		_ = job.Log("the command" + what)
		logger{}.Warn(fmt.Sprint("the command of ", job, what))
	} else if end.Leftover != "" && !end.Stopped {
		p.reportLeftover(job, end.Leftover+" running, and jobq-run has ended it")
	} else if end.Unawaited != 0 && !end.Stopped && !end.Forked {
		p.reportLeftover(job, fmt.Sprint("a process running, which has then ended with exit status ", end.Unawaited))
	}
	switch {
	case ctx.Err() != nil && (end.Stopped || err != nil):
		return nil, ctx.Err() // many programs exit with 0 after SIGTERM, in the middle of their work
	case errors.Is(err, errCrowded):
		p.crowded.Do(func() {
			logger{}.Warn(fmt.Sprint(job, " is released: ", err, ". Lower --jobs. This is logged only once"))
		})
		return nil, jobq.Snooze(0, err.Error())
	case end.StartError == errTooLate:
		return nil, jobq.Snooze(0, "the lease or the process "+reaperName+" has ended before the command could start")
	case errors.Is(err, errLargePayload):
		return nil, err
	case errors.Is(err, syscall.E2BIG) || errors.Is(err, syscall.EINVAL):
		// The variables of this job may be the cause. If it were released, it would come back
		// for ever, and pause the worker each time.
		return nil, errors.New(p.cannotStart(err).Error())
	case end.StartError == syscall.ENOEXEC || end.StartError == syscall.ENOENT:
		err = p.cannotStart(fmt.Errorf("%w (check its first line, which names the interpreter)", err))
		p.mu.Lock()
		defer p.mu.Unlock()
		p.brokenFile, p.brokenUntil, p.brokenBy = file, time.Now().Add(5*time.Second), err
		return nil, err
	case err != nil:
		return nil, p.cannotStart(err)
	case end.Stopped && end.Orphaned:
		return nil, errors.New("the command was killed, because the process " + reaperName + " has died")
	case end.Stopped:
		waitFor(time.Second, ctx.Done(), nil) // the library usually notices the limit, too, and knows its reason
		return nil, errors.New("the command was ended, because its lease was not extended in time")
	case end.Terminated:
		return nil, terminated{errors.New("a signal has interrupted the command"), 10 * time.Second}
	case end.Status.ExitStatus() == 0 && end.Forked:
		return nil, errors.New(explained("setsid has ended before a process that may be the work. "+
			"Remove it, because the command already has its own process group and no terminal", stderr.tail))
	case end.Status.ExitStatus() == 0:
		return stdout.head, nil
	}
	return nil, failureOf(end.Status, stderr.tail)
}

// reportLeftover tells of a process that has outlasted the command, and has not succeeded. Only the
// author of the command knows whether that was an agent, such as gpg starts, or a part of the work.
func (p *program) reportLeftover(job *jobq.Job, fate string) {
	what := "has left " + fate + ". A command must wait for its work"
	_ = job.Log("the command " + what)
	p.leftover.Do(func() {
		logger{}.Warn(fmt.Sprint("the command of ", job, " ", what, ". From now on, only the logs of jobs say this"))
	})
}

// failureOf returns the error of a command that has not exited with 0.
func failureOf(status syscall.WaitStatus, stderr []byte) error {
	how := fmt.Sprint("exit status ", status.ExitStatus())
	signal := syscall.Signal(status.ExitStatus() - 128) // as a shell reports the signal of its child
	if status.Signaled() {
		signal = status.Signal()
		how = fmt.Sprintf("signal %d (%v)", signal, signal)
	}
	why := explained(how, stderr)
	if status.ExitStatus() == exitDataError {
		return jobq.Discard(why)
	}
	for _, stop := range stopSignals {
		if signal == stop {
			return terminated{errors.New(why), time.Second} // more often, only the command was meant
		}
	}
	return errors.New(why)
}

// inheritedVariables are those of this process without the secret. A parent in Node.js, such as
// pm2, names a file of this process in NODE_CHANNEL_FD, and a command in Node.js would abort on it.
func inheritedVariables() []string {
	variables := []string{} // for package exec, nil means all
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); name != secretVariable && name != "NODE_CHANNEL_FD" {
			variables = append(variables, variable)
		}
	}
	return variables
}

// variablesOf has a variable for each fact.
func variablesOf(facts []fact) (variables []string) {
	for _, f := range facts {
		variables = append(variables, strings.ToUpper(strings.ReplaceAll(f.name, "-", "_"))+"="+f.value)
	}
	return variables
}

// logLines adds each line to the log of the job.
func logLines(job *jobq.Job, r io.Reader) {
	lines := bufio.NewScanner(r)
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		advance, line, err := bufio.ScanLines(data, atEOF)
		if len(line) <= maxLine && (advance > 0 || len(data) <= maxLine) {
			return advance, line, err
		}
		cut := maxLine
		for cut > maxLine-utf8.UTFMax && !utf8.RuneStart(data[cut]) {
			cut--
		}
		return cut, data[:cut], nil
	})
	for lines.Scan() {
		_ = job.Log(storable(lines.Bytes()))
	}
}

// startGuard starts a guard with these files, which it closes. It waits a moment for ready to be
// closed.
func (p *program) startGuard(ctx context.Context, job *jobq.Job, files []*os.File, ready chan struct{}) error {
	asked := time.Now()
	p.starting.Lock()
	defer p.starting.Unlock()
	err := ctx.Err()
	if deadline, has := job.Deadline(); has && time.Since(asked) > deadline.Sub(asked)/10 {
		err = errCrowded
	}
	if err == nil {
		err = p.reaper.startGuard(files)
	}
	for _, file := range files {
		file.Close()
	}
	if err == nil {
		waitFor(time.Second, ready, ctx.Done())
	}
	return err
}

// runGuarded starts a guard, and returns when the command has ended and its output has been read.
// An error means that the command has not started.
func (p *program) runGuarded(ctx context.Context, job *jobq.Job, args, variables []string,
	readStdout, readStderr func(io.Reader)) (end ending, err error) {
	// Package exec could make the pipes, but it would wait for each process that holds one.
	var ours, theirs [guardFiles]*os.File
	if theirs[syscall.Stdin], err = inputOf(job.Payload()); err != nil {
		return end, err
	}
	defer theirs[syscall.Stdin].Close()
	for fd := syscall.Stdout; fd < guardFiles; fd++ {
		if ours[fd], theirs[fd], err = os.Pipe(); err != nil {
			return end, err
		}
		if fd == lifelineFD {
			ours[fd], theirs[fd] = theirs[fd], ours[fd]
		}
		defer ours[fd].Close()
		defer theirs[fd].Close()
	}
	resizePipe(int(theirs[endingFD].Fd()), 1)
	var report []byte
	processes := newMark()
	ready, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		reports := bufio.NewReader(ours[endingFD])
		_, _ = reports.Peek(1)
		close(ready)
		report, _ = io.ReadAll(reports) // until the reaper has seen the end of the guard
	}()
	go func() {
		_, _ = ours[lifelineFD].WriteString(commandLine(processes, args, variables))
		sendLimits(ctx, job, ours[lifelineFD], ended)
	}()
	if err := p.startGuard(ctx, job, theirs[:], ready); err != nil {
		return end, err
	}
	var readers sync.WaitGroup
	readers.Add(2)
	go func() { defer readers.Done(); readStdout(ours[syscall.Stdout]) }()
	go func() { defer readers.Done(); readStderr(ours[syscall.Stderr]) }()

	for waitFor(time.Second, ended, nil); !isClosed(ended); waitFor(time.Second, ended, nil) {
		p.reaper.wake()
	}
	if len(report) == 0 {
		return end, errors.New("its guard has ended, perhaps at a limit of processes")
	} else if json.Unmarshal(report, &end) != nil {
		end.Status = killed
		processes.kill() // the reaper may have died along with the guard
	}
	// A process that the guard may not kill can still hold the pipes.
	_ = ours[syscall.Stdout].SetReadDeadline(time.Now().Add(2 * time.Second))
	_ = ours[syscall.Stderr].SetReadDeadline(time.Now().Add(2 * time.Second))
	readers.Wait()
	return end, nil
}
