package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"strconv"
	"time"
)

// Handlers parse their payloads in parallel, so smaller claims would gain nothing.
const maxClaimBytes = maxPrefetchBytes

// waitForJob waits until a queue of the request probably has a job, and returns false if none
// comes. Unlike a claim, it holds no snapshot meanwhile.
func (c *claims) waitForJob(r *request, wait time.Duration) (found bool, err error) {
	if c.conn.pooled { // other clients may be waiting for the session
		wait = min(wait, claimWait)
	}
	err = c.conn.rows(wait+5*time.Second, "CALL jobq.wait($1, $2, $3, NULL)",
		[]arg{r.names, text(interval(wait)),
			c.groups}, func(row [][]byte) { found = row[0] != nil })
	return found, err
}

// claim takes jobs, or waits for the first one. The jobs of one group lease follow each other.
func (c *claims) claim(r *request, wait time.Duration) (jobs []*Job, err error) {
	// Behind a pooler, the server parses and plans each call, so it is as short as possible.
	err = c.conn.rows(wait+5*time.Second,
		"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $5, $6, $7, $8)",
		[]arg{
			r.names, text(strconv.Itoa(r.total)), text(c.name), text(interval(wait)), c.groups,
			text(r.each), text(strconv.Itoa(maxClaimBytes)), text(r.groupBatch),
		},
		func(row [][]byte) {
			if row[0] != nil {
				jobs = c.readJobs(r, row[0])
			}
		})
	if err != nil {
		return nil, err // the server has taken them back, or their leases end
	}
	return jobs, nil
}

// probe claims no job, but returns the error with which the server would refuse a claim.
func (c *claims) probe(q *queue) error {
	name := texts(1, func(int) []byte { return []byte(q.name) })
	_, err := c.claim(&request{names: name, total: 1, each: "{0}", groupBatch: "{1}"}, 0)
	return err
}

// readJobs makes the jobs of a claim. The response is a JSON array with a time, and then an array
// for each job. Line feeds occur only before jobs, and tabs only between their values. So it needs
// no parser, which would take longer than all else that the worker does for a job.
//
// The response can have waited in the network, or for a frozen process. So leases and timeouts
// count from when the claim was sent, plus that time, which it has spent in the server before its
// jobs.
func (c *claims) readJobs(r *request, response []byte) []*Job {
	elapsed, rest, _ := bytes.Cut(response[len("["):len(response)-len("]]")], []byte(",\n["))
	now, sent := time.Now(), c.conn.sent
	taken := sent.Add(min(time.Duration(integer(elapsed))*time.Millisecond, now.Sub(sent)))
	lines := bytes.Split(rest, []byte("],\n["))
	jobs := make([]*Job, len(lines))
	var fresh []Job // memory for the next jobs
	before := &Job{}
	for i, line := range lines {
		if len(fresh) == 0 {
			fresh = make([]Job, min(len(lines)-i, 64))
		}
		job, v := &fresh[0], values{line}
		job.ID, job.Token = v.number(), v.number()
		// Values are cloned because the connection reuses its buffer.
		job.Name, job.payload = v.text(before.Name), bytes.Clone(v.raw())
		job.Attempt, job.MaxAttempts = int(v.number()), int(v.number())
		job.lease = time.Duration(v.number()) * time.Millisecond
		if left := v.next(); left != nil {
			job.deadline = taken.Add(time.Duration(integer(left)) * time.Millisecond)
		}
		job.Queue, job.GroupKey = v.text(before.Queue), v.text(before.GroupKey)
		job.headers, job.steps = bytes.Clone(v.next()), bytes.Clone(v.next())
		job.Priority, job.EnqueuedAt = int(v.number()), time.UnixMicro(v.number())

		if job.runner, job.q = c.runner, before.q; job.Queue != before.Queue {
			job.q = r.queueOf(job.Queue)
		}
		job.ctx, job.cancel = context.WithCancel(c.runner.baseCtx)
		job.claimed, job.confirmed, job.expiresAt = now, now, taken.Add(job.lease)
		jobs[i], before, fresh = job, job, fresh[1:]
	}
	return jobs
}

// values reads the JSON values of a claimed job, one after the other.
type values struct{ rest []byte }

func (v *values) raw() (value []byte) {
	end := bytes.IndexByte(v.rest, '\t')
	if end < 0 {
		return v.rest
	}
	value, v.rest = v.rest[:end-len(",")], v.rest[end+1:]
	return value
}

// next returns nil for null.
func (v *values) next() []byte {
	if value := v.raw(); string(value) != "null" {
		return value
	}
	return nil
}

// number reads an integer, which can be in quotes.
func (v *values) number() int64 { return integer(v.raw()) }

// text reads a string. Null is "". If it is equal to likely, it takes no new memory.
func (v *values) text(likely string) string {
	value := v.next()
	if value == nil {
		return ""
	}
	if bytes.IndexByte(value, '\\') >= 0 {
		var unescaped string
		_ = json.Unmarshal(value, &unescaped)
		return unescaped
	}
	if value = value[1 : len(value)-1]; string(value) == likely {
		return likely
	}
	return string(value)
}

// integer reads the digits of a valid integer, several times as fast as strconv.
func integer(value []byte) (n int64) {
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
