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

const maxHeaders = 4 << 10 // bytes of a job's headers, as JSON

// target does the work of jobs: a command or a URL.
type target interface {
	// run returns the output of a job that has succeeded. The error is an away if the target has
	// certainly not got the job, and if the job is not the reason for that.
	run(ctx context.Context, job *jobq.Job, facts []fact) ([]byte, error)

	// probe returns why the target could not begin a job now, or nil.
	probe() error
}

// The errors of a target for which the job may not be to blame.
type (
	away       struct{ error }
	unanswered struct{ error } // the connection has broken, before or after the target got the job

	// signaled means that a signal killed the command. During shutdown, the job is released.
	signaled struct {
		error
		stopWithin time.Duration // how long to wait for the worker's shutdown to begin
	}
)

// fact is something that a target learns about a job. The name is that of the HTTP header.
type fact struct{ name, value string }

// runner gives the jobs of a worker to a target.
type runner struct {
	worker       *jobq.Worker
	target       target
	largeHeaders sync.Once
	mu           sync.Mutex
	probing      bool // the worker is paused, and a goroutine will resume it
}

func (r *runner) handle(ctx context.Context, _ json.RawMessage, job *jobq.Job) (any, error) {
	output, err := r.target.run(ctx, job, r.factsOf(job))
	var killed signaled
	switch {
	case errors.As(err, &away{}):
		r.pauseUntilBack(err)
		return nil, jobq.Snooze(0, err.Error())
	case errors.As(err, &unanswered{}):
		// The attempt counts, because the job may have crashed the target. Further jobs are spared.
		if reason := r.target.probe(); reason != nil {
			r.pauseUntilBack(reason)
		}
	case errors.As(err, &killed) && r.stopsSoon(ctx, killed.stopWithin):
		// By default, systemd stops a service by signaling all of its processes.
		return nil, jobq.Snooze(0, err.Error())
	}
	return resultOf(output), err
}

// stopsSoon returns true if the worker is stopping, or begins to within this time and before the
// attempt is over. The processes of a service can get their signals in any order.
func (r *runner) stopsSoon(ctx context.Context, within time.Duration) bool {
	for limit := time.Now().Add(within); !r.worker.Health().Stopping; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(limit) || ctx.Err() != nil {
			return false
		}
	}
	return true
}

// factsOf has an empty value for what the job lacks, and for headers that are too large.
func (r *runner) factsOf(job *jobq.Job) []fact {
	headers := string(job.Headers())
	// Percent-encoding can triple the size, and common servers take only 8 kB in a line.
	if len(headers) > maxHeaders || len(percentEncode(headers)) > 8000 {
		headers = ""
		r.largeHeaders.Do(func() {
			logger{}.Warn(fmt.Sprint(job, " is running without its headers because they are too "+
				"large.",
				" The limit is 4 kB. This is logged only once"))
		})
	}
	return []fact{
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

// pauseUntilBack lets the worker take no jobs until a probe succeeds. It returns at once.
func (r *runner) pauseUntilBack(reason error) {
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
