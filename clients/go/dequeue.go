package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"jobq/internal/dbconn"
)

// maxClaimBytes limits the total size of the jobs in one claim. A lower limit would not help,
// because handlers decode their payloads in parallel.
const maxClaimBytes = maxPrefetchBytes

// waitForJob blocks until one of the requested queues is likely to have a job, and returns false on
// timeout. Unlike a blocking claim, it does not hold a snapshot while waiting.
func (c *claimer) waitForJob(r *claimRequest, wait time.Duration) (found bool, err error) {
	if c.conn.BehindPooler { // other clients may be waiting for the server connection
		wait = min(wait, claimWait)
	}
	err = c.conn.Query(wait, "CALL jobq._wait($1, $2, $3, $4, NULL)",
		[]dbconn.Param{r.names(), dbconn.Text(formatInterval(wait)), c.groups, r.id.param()},
		func(row [][]byte) { found = row[0] != nil })
	return found, err
}

// claim dequeues jobs, blocking for up to wait if none are ready. Jobs that share a group lease are
// adjacent in the result. If the claim fails but may have committed, it is added to lostClaims.
func (c *claimer) claim(r *claimRequest, wait time.Duration) (jobs []*jobRun, err error) {
	// Keep this statement short: behind a pooler, it is parsed and planned on every call.
	err = c.conn.Query(wait,
		"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $5, $6, $7, $8, $9, $10, 1)",
		[]dbconn.Param{
			r.names(), dbconn.Text(strconv.Itoa(r.maxJobs)), dbconn.Text(c.name),
			dbconn.Text(formatInterval(wait)), c.groups,
			dbconn.Text(intArray(r.queueLimits)), dbconn.Text(strconv.Itoa(maxClaimBytes)),
			dbconn.Text(intArray(r.groupBatchSizes)), r.id.param(), {Value: c.handlerLimits},
		},
		func(row [][]byte) {
			if row[0] != nil {
				jobs = c.parseClaim(r, row[0])
			}
		})
	if err == nil {
		return jobs, nil
	}
	if len(jobs) > 0 || errors.Is(err, dbconn.ErrMayHaveCommitted) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.lostClaims.add(r.id)
	}
	return nil, err
}

// parseClaim decodes a claim response, which is a JSON array containing the elapsed server time
// followed by one array per job. Newlines appear only before jobs and tabs only between fields, so
// we can simply split it. A real JSON parser would cost more than all other per-job work combined.
//
// The response may have been delayed by the network or because this process was frozen. Leases and
// timeouts therefore count from when the claim was sent, plus the time that the server spent before
// it claimed the jobs.
func (c *claimer) parseClaim(r *claimRequest, response []byte) []*jobRun {
	elapsed, rest, _ := bytes.Cut(response[len("["):len(response)-len("]]")], []byte(",\n["))
	now, sent := time.Now(), c.conn.SentAt
	claimedAt := sent.Add(min(time.Duration(parseInt(elapsed))*time.Millisecond, now.Sub(sent)))
	lines := bytes.Split(rest, []byte("],\n["))
	jobs := make([]*jobRun, len(lines))
	var slab []jobRun // jobs are allocated in blocks to reduce allocations
	previous := &jobRun{}
	for i, line := range lines {
		if len(slab) == 0 {
			slab = make([]jobRun, min(len(lines)-i, 64))
		}
		job := &slab[0]
		if job.parse(line, previous) {
			job.deadline = claimedAt.Add(job.timeout)
		}
		if job.slots = previous.slots; job.Queue != previous.Queue {
			job.slots = r.findQueue(job.Queue)
		}
		job.attach(c.runner, c.mu, c.log)
		job.ctx, job.cancel = withOptionalDeadline(c.runner.baseCtx, job.deadline)
		job.claimedAt, job.confirmedAt, job.leaseExpiresAt =
			now, now, claimedAt.Add(job.leaseDuration)
		jobs[i], previous, slab = job, job, slab[1:]
	}
	return jobs
}

// The flags in a claimed job.
const (
	flagCrashUsesAttempt = 1 << iota
	flagChild
	flagFinishedWaits
	flagBatchMember
	flagHandlerTimeout
	flagQueueTimeout
)

// parse fills in the job from its line of a claim response, and reports whether it has a timeout.
// It shares strings with the previous job where possible.
func (j *jobRun) parse(line []byte, previous *jobRun) (hasTimeout bool) {
	v := fieldScanner{line}
	j.ID, j.Token = v.nextInt(), v.nextInt()
	// Values are cloned because the connection reuses its buffer.
	j.Name, j.payload = v.nextString(previous.Name), bytes.Clone(v.nextRaw())
	j.Attempt, j.MaxAttempts = int(v.nextInt()), int(v.nextInt())
	j.leaseDuration = time.Duration(v.nextInt()) * time.Millisecond
	remaining := v.nextNullable()
	j.timeout = time.Duration(parseInt(remaining)) * time.Millisecond
	j.Queue, j.GroupKey = v.nextString(previous.Queue), v.nextString(previous.GroupKey)
	j.headers, j.steps = bytes.Clone(v.nextNullable()), bytes.Clone(v.nextNullable())
	j.Priority, j.EnqueuedAt = int(v.nextInt()), time.UnixMicro(v.nextInt())
	attemptsUsed, flags := int32(v.nextInt()), v.nextInt()
	j.attemptsUsed.Store(attemptsUsed)
	j.attemptLimit = int32(j.MaxAttempts-j.Attempt) + attemptsUsed
	j.crashUsesAttempt, j.isChild = flags&flagCrashUsesAttempt != 0, flags&flagChild != 0
	j.hasFinishedWaits, j.isBatchMember = flags&flagFinishedWaits != 0, flags&flagBatchMember != 0
	j.timeoutSource = uint8(flags & (flagHandlerTimeout | flagQueueTimeout))
	j.Round = int(v.nextInt())
	if wait := v.nextString(""); wait != "" {
		unreached := wait // so that only these jobs allocate
		j.unreachedWait.Store(&unreached)
	}
	j.unreadableReason = j.findUnreadable()
	return remaining != nil
}

// withOptionalDeadline is like context.WithDeadline, but the zero time means no deadline.
func withOptionalDeadline(
	parent context.Context, deadline time.Time,
) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return context.WithCancel(parent)
	}
	return context.WithDeadline(parent, deadline)
}

// fieldScanner iterates over the tab-separated JSON fields of a claimed job.
type fieldScanner struct{ rest []byte }

func (v *fieldScanner) nextRaw() (value []byte) {
	end := bytes.IndexByte(v.rest, '\t')
	if end < 0 {
		return v.rest
	}
	value, v.rest = v.rest[:end-len(",")], v.rest[end+1:]
	return value
}

// nextNullable is like nextRaw, but returns nil for a JSON null.
func (v *fieldScanner) nextNullable() []byte {
	if value := v.nextRaw(); string(value) != "null" {
		return value
	}
	return nil
}

// nextInt reads an integer, which may be quoted.
func (v *fieldScanner) nextInt() int64 { return parseInt(v.nextRaw()) }

// nextString reads a string, treating null as "". If the value equals previous, it reuses that
// string to avoid an allocation.
func (v *fieldScanner) nextString(previous string) string {
	value := v.nextNullable()
	if value == nil {
		return ""
	}
	if bytes.IndexByte(value, '\\') >= 0 {
		var unescaped string
		_ = json.Unmarshal(value, &unescaped)
		return unescaped
	}
	if value = value[1 : len(value)-1]; string(value) == previous {
		return previous
	}
	return string(value)
}

// parseInt parses an optionally quoted integer. It assumes valid input, and is several times faster
// than strconv.
func parseInt(value []byte) (n int64) {
	sign := int64(1)
	for _, c := range value {
		if c == '-' {
			sign = -1
		} else if c != '"' {
			n = n*10 + int64(c-'0')
		}
	}
	return sign * n
}
