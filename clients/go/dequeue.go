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
func (c *claimer) waitForJob(r *claimRequest, wait time.Duration) (found bool, err error) {
	if c.conn.behindPooler { // other clients may be waiting for the session
		wait = min(wait, claimWait)
	}
	err = c.conn.query(wait+5*time.Second, "CALL jobq.wait($1, $2, $3, NULL)",
		[]queryParam{r.names, textParam(formatInterval(wait)),
			c.groups}, func(row [][]byte) { found = row[0] != nil })
	return found, err
}

// claim takes jobs, or waits for the first one. The jobs of one group lease follow each other.
func (c *claimer) claim(r *claimRequest, wait time.Duration) (jobs []*Job, err error) {
	// Behind a pooler, the server parses and plans each call, so it is as short as possible.
	err = c.conn.query(wait+5*time.Second,
		"SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $5, $6, $7, $8)",
		[]queryParam{
			r.names, textParam(strconv.Itoa(r.maxJobs)), textParam(c.name), textParam(formatInterval(wait)), c.groups,
			textParam(r.queueLimits), textParam(strconv.Itoa(maxClaimBytes)), textParam(r.groupBatchSize),
		},
		func(row [][]byte) {
			if row[0] != nil {
				jobs = c.parseClaim(r, row[0])
			}
		})
	if err != nil {
		return nil, err // the server has taken them back, or their leases end
	}
	return jobs, nil
}

// probe claims no job, but returns the error with which the server would refuse a claim.
func (c *claimer) probe(q *queueSlots) error {
	name := textArrayParam(1, func(int) []byte { return []byte(q.name) })
	_, err := c.claim(&claimRequest{names: name, maxJobs: 1, queueLimits: "{0}", groupBatchSize: "{1}"}, 0)
	return err
}

// parseClaim makes the jobs of a claim. The response is a JSON array with a time, and then an array
// for each job. Line feeds occur only before jobs, and tabs only between their values. So it needs
// no parser, which would take longer than all else that the worker does for a job.
//
// The response can have waited in the network, or for a frozen process. So leases and timeouts
// count from when the claim was sent, plus that time, which it has spent in the server before its
// jobs.
func (c *claimer) parseClaim(r *claimRequest, response []byte) []*Job {
	elapsed, rest, _ := bytes.Cut(response[len("["):len(response)-len("]]")], []byte(",\n["))
	now, sent := time.Now(), c.conn.sentAt
	claimedAt := sent.Add(min(time.Duration(parseInt(elapsed))*time.Millisecond, now.Sub(sent)))
	lines := bytes.Split(rest, []byte("],\n["))
	jobs := make([]*Job, len(lines))
	var slab []Job // memory for the next jobs
	previous := &Job{}
	for i, line := range lines {
		if len(slab) == 0 {
			slab = make([]Job, min(len(lines)-i, 64))
		}
		job, v := &slab[0], fieldScanner{line}
		job.ID, job.Token = v.nextInt(), v.nextInt()
		// Values are cloned because the connection reuses its buffer.
		job.Name, job.payload = v.nextString(previous.Name), bytes.Clone(v.nextRaw())
		job.Attempt, job.MaxAttempts = int(v.nextInt()), int(v.nextInt())
		job.leaseDuration = time.Duration(v.nextInt()) * time.Millisecond
		if remaining := v.nextNullable(); remaining != nil {
			job.deadline = claimedAt.Add(time.Duration(parseInt(remaining)) * time.Millisecond)
		}
		job.Queue, job.GroupKey = v.nextString(previous.Queue), v.nextString(previous.GroupKey)
		job.headers, job.steps = bytes.Clone(v.nextNullable()), bytes.Clone(v.nextNullable())
		job.Priority, job.EnqueuedAt = int(v.nextInt()), time.UnixMicro(v.nextInt())

		if job.runner, job.slots = c.runner, previous.slots; job.Queue != previous.Queue {
			job.slots = r.findQueue(job.Queue)
		}
		job.ctx, job.cancel = context.WithCancel(c.runner.baseCtx)
		job.claimedAt, job.confirmedAt, job.leaseExpiresAt = now, now, claimedAt.Add(job.leaseDuration)
		jobs[i], previous, slab = job, job, slab[1:]
	}
	return jobs
}

// fieldScanner reads the JSON values of a claimed job, one after the other.
type fieldScanner struct{ rest []byte }

func (v *fieldScanner) nextRaw() (value []byte) {
	end := bytes.IndexByte(v.rest, '\t')
	if end < 0 {
		return v.rest
	}
	value, v.rest = v.rest[:end-len(",")], v.rest[end+1:]
	return value
}

// nextNullable returns nil for null.
func (v *fieldScanner) nextNullable() []byte {
	if value := v.nextRaw(); string(value) != "null" {
		return value
	}
	return nil
}

// nextInt reads an integer, which can be in quotes.
func (v *fieldScanner) nextInt() int64 { return parseInt(v.nextRaw()) }

// nextString reads a string. Null is "". If it is equal to likely, it takes no new memory.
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

// parseInt reads the digits of a valid integer, several times as fast as strconv.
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
