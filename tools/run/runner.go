package main

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"sync"
	"time"

	"jobq"
)

// target executes jobs, by running a command or calling a URL.
type target interface {
	// run executes the job, and returns its output on success. It returns an unavailableError only
	// if the target definitely did not receive the job, and the job itself was not the cause.
	run(ctx context.Context, job *jobq.Job, metadata []metadataField) ([]byte, error)

	// probe returns an error if the target cannot currently accept jobs.
	probe() error
}

// Target errors that may not be the job's fault.
type (
	unavailableError struct{ error }
	noResponseError  struct{ error } // the connection broke; the target may have received the job

	// signalError means that a signal killed the command. During shutdown, the job is released.
	signalError struct {
		error
		shutdownWait time.Duration // how long to wait for the worker's shutdown to begin
	}
)

// metadataField is a job attribute that is passed to the target, identified by its HTTP header
// name.
type metadataField struct{ name, value string }

// runner dispatches a worker's jobs to a target.
type runner struct {
	worker  *jobq.Worker
	target  target
	mu      sync.Mutex
	probing bool // the worker is paused, and a goroutine will resume it
}

func (r *runner) handle(ctx context.Context, _ json.RawMessage, job *jobq.Job) (any, error) {
	output, err := r.target.run(ctx, job, jobMetadata(job))
	var killed signalError
	switch {
	case errors.As(err, &unavailableError{}):
		r.pauseUntilAvailable(err)
		return nil, jobq.Snooze(0, err.Error())
	case errors.As(err, &noResponseError{}):
		// This attempt counts, because the job may have crashed the target. If the target is down,
		// pause so that other jobs don't fail too.
		if reason := r.target.probe(); reason != nil {
			r.pauseUntilAvailable(reason)
		}
	case errors.As(err, &killed) && r.waitForShutdown(ctx, killed.shutdownWait):
		// By default, systemd stops a service by signaling all of its processes.
		return nil, jobq.Snooze(0, err.Error())
	}
	return outputToResult(output), err
}

// waitForShutdown waits for the worker to begin shutting down. It returns false if the timeout
// expires or ctx is done first. We have to wait because a service's processes can be signaled in
// any order.
func (r *runner) waitForShutdown(ctx context.Context, timeout time.Duration) bool {
	for deadline := time.Now().Add(timeout); !r.worker.Health().Stopping; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) || ctx.Err() != nil {
			return false
		}
	}
	return true
}

// jobMetadata returns the job attributes to pass to the target. Unset attributes have empty values.
func jobMetadata(job *jobq.Job) []metadataField {
	return []metadataField{
		{"Jobq-Job-Id", strconv.FormatInt(job.ID, 10)},
		{"Jobq-Token", strconv.FormatInt(job.Token, 10)},
		{"Jobq-Queue", job.Queue},
		{"Jobq-Name", job.Name},
		{"Jobq-Group-Key", job.GroupKey},
		{"Jobq-Attempt", strconv.Itoa(job.Attempt)},
		{"Jobq-Max-Attempts", strconv.Itoa(job.MaxAttempts)},
		{"Jobq-Headers", string(job.Headers())},
	}
}

// pauseUntilAvailable pauses the worker until a background probe succeeds. It does not block.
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
