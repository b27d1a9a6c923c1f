package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"jobq"
)

const maxHeadersBytes = 4 << 10 // bytes of a job's headers, as JSON

// target does the work of jobs: a command or a URL.
type target interface {
	// run returns the output of a job that has succeeded. The error is an away if the target has
	// certainly not got the job, and if the job is not the reason for that.
	run(ctx context.Context, job *jobq.Job, metadata []metadataField) ([]byte, error)

	// probe returns why the target could not begin a job now, or nil.
	probe() error
}

// The errors of a target for which the job may not be to blame.
type (
	unavailableError struct{ error }
	noResponseError  struct{ error } // the connection has broken, before or after the target got the job

	// signaled means that a signal killed the command. During shutdown, the job is released.
	signalError struct {
		error
		shutdownWait time.Duration // how long to wait for the worker's shutdown to begin
	}
)

// metadataField is something that a target learns about a job. The name is that of the HTTP header.
type metadataField struct{ name, value string }

// runner gives the jobs of a worker to a target.
type runner struct {
	worker           *jobq.Worker
	target           target
	warnLargeHeaders sync.Once
	mu               sync.Mutex
	probing          bool // the worker is paused, and a goroutine will resume it
}

func (r *runner) handle(ctx context.Context, _ json.RawMessage, job *jobq.Job) (any, error) {
	output, err := r.target.run(ctx, job, r.jobMetadata(job))
	var killed signalError
	switch {
	case errors.As(err, &unavailableError{}):
		r.pauseUntilAvailable(err)
		return nil, jobq.Snooze(0, err.Error())
	case errors.As(err, &noResponseError{}):
		// The attempt counts, because the job may have crashed the target. Further jobs are spared.
		if reason := r.target.probe(); reason != nil {
			r.pauseUntilAvailable(reason)
		}
	case errors.As(err, &killed) && r.waitForShutdown(ctx, killed.shutdownWait):
		// By default, systemd stops a service by signaling all of its processes.
		return nil, jobq.Snooze(0, err.Error())
	}
	return outputToResult(output), err
}

// waitForShutdown returns true if the worker is stopping, or begins to within this time and before the
// attempt is over. The processes of a service can get their signals in any order.
func (r *runner) waitForShutdown(ctx context.Context, timeout time.Duration) bool {
	for deadline := time.Now().Add(timeout); !r.worker.Health().Stopping; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) || ctx.Err() != nil {
			return false
		}
	}
	return true
}

// jobMetadata has an empty value for what the job lacks, and for headers that are too large.
func (r *runner) jobMetadata(job *jobq.Job) []metadataField {
	headers := string(job.Headers())
	// Percent-encoding can triple the size, and common servers take only 8 kB in a line.
	if len(headers) > maxHeadersBytes || len(percentEncode(headers)) > 8000 {
		headers = ""
		r.warnLargeHeaders.Do(func() {
			logger{}.Warn(fmt.Sprint(job, " is running without its headers because they are too "+
				"large.",
				" The limit is 4 kB. This is logged only once"))
		})
	}
	return []metadataField{
		{"Jobq-Job-Id", strconv.FormatInt(job.ID, 10)},
		{"Jobq-Token", strconv.FormatInt(job.Token, 10)},
		{"Jobq-Queue", job.Queue},
		{"Jobq-Name", job.Name},
		{"Jobq-Group-Key", job.GroupKey},
		{"Jobq-Attempt", strconv.Itoa(job.Attempt)},
		{"Jobq-Max-Attempts", strconv.Itoa(job.MaxAttempts)},
		{"Jobq-Headers", headers},
	}
}

// pauseUntilAvailable lets the worker take no jobs until a probe succeeds. It returns at once.
func (r *runner) pauseUntilAvailable(reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probing {
		return
	}
	r.probing = true
	go func(err error) {
		for err != nil {
			time.Sleep(time.Second)
			if err = r.target.probe(); err != nil {
				r.worker.Pause(err.Error())
			}
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.probing = false
		r.worker.Resume()
	}(reason)
	r.worker.Pause(reason.Error())
}
