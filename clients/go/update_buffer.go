package jobq

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	flushInterval    = 100 * time.Millisecond // how often log lines and costs are sent
	maxUpdateBytes   = 100000                 // log bytes per operation
	maxBatchBytes    = 1000000                // log bytes per statement
	maxBufferedLines = 100000                 // unsent log lines per job
	maxBufferedBytes = 8000000                // unsent log bytes per job
)

const progressInterval = time.Second // minimum time between a job's progress updates

const maxHandOver = 500 * time.Millisecond // how long a transaction waits for the results loop

// A finished job's unsent log lines count toward maxUnsentOperations, at one operation per
// logBytesPerOperation bytes. Without this backpressure, unsent logs would pile up as new jobs
// start.
const logBytesPerOperation = 100

// storeUpdatesSQL is a select list that stores the log lines and cost for job j with token t.
const storeUpdatesSQL = `CASE WHEN lines IS NOT NULL THEN jobq.log(j, t, lines::jsonb, seq::int)::text END,
	CASE WHEN cost IS NOT NULL THEN jobq.set_cost(j, t, cost::int)::text END`

// updateBuffer holds a job's log lines, cost and progress until they are sent in the background.
type updateBuffer struct {
	lines          [][]byte
	size           int  // total bytes in lines
	dropped        int  // lines dropped since the job log last said so
	dropLogged     bool // we have already warned about dropped lines
	cost           string
	seq            int  // number of lines already taken for sending
	flushScheduled bool // the job is waiting for its flush timer or for collectUpdates

	progress       []byte    // the latest value, if it has not been sent
	nextProgressAt time.Time // the earliest time for the next periodic update

	unconfirmed []*operation // updates that the results loop has yet to store, in order
}

// confirm records that the server has responded to an update. The caller must hold mu.
func (b *updateBuffer) confirm(o *operation) {
	if i := slices.Index(b.unconfirmed, o); i >= 0 {
		b.unconfirmed = slices.Delete(b.unconfirmed, i, i+1)
	}
}

// addLine buffers a log line. If the buffer is full, it drops the oldest lines, as the server does.
// The caller must hold mu.
func (j *jobRun) addLine(text []byte) {
	buf := j.updates
	buf.lines, buf.size = append(buf.lines, text), buf.size+len(text)
	for len(buf.lines) > maxBufferedLines || buf.size > maxBufferedBytes && len(buf.lines) > 1 {
		buf.size -= len(buf.lines[0])
		buf.lines[0], buf.lines = nil, buf.lines[1:]
		buf.dropped++
		if !buf.dropLogged {
			buf.dropLogged = true
			j.log(j.logger.Warn,
				"is logging faster than the server can store the lines, so the oldest lines are "+
					"being dropped")
		}
	}
}

func (s serverStore) progress(value []byte) {
	s.bufferUpdate(func() { s.run.updates.progress = value })
}

func (s serverStore) log(line []byte) { s.bufferUpdate(func() { s.run.addLine(line) }) }

func (s serverStore) setCost(cost int) {
	s.bufferUpdate(func() { s.run.updates.cost = fmt.Sprint(cost) })
}

// bufferUpdate calls change with mu held to modify the job's update buffer, and schedules a flush.
// It does nothing if the job has finished or lost its lease.
func (s serverStore) bufferUpdate(change func()) {
	j := s.run
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isOver() {
		return
	}
	if j.updates == nil {
		j.updates = &updateBuffer{}
	}
	change()
	j.writer.onUpdateBuffered(j)
}

// takeUpdates removes the cost and about maxBytes of the oldest log lines from the job's buffer,
// and returns them as an operation. It returns nil if there is nothing to send. The caller must
// hold mu.
func (j *jobRun) takeUpdates(maxBytes int) *operation {
	buf, count, size := j.updates, 0, 0
	if buf == nil {
		return nil
	}
	if buf.dropped > 0 { // add this at the end, because the server also drops the oldest lines
		const format = `"jobq: dropped %d earlier log lines: the buffer was full"`
		notice := fmt.Appendf(nil, format, buf.dropped)
		buf.lines, buf.size, buf.dropped = append(buf.lines, notice), buf.size+len(notice), 0
	}
	for ; count < len(buf.lines) && size < maxBytes; count++ {
		size += len(buf.lines[count])
	}
	if count == 0 && buf.cost == "" {
		return nil
	}
	buf.seq, buf.size = buf.seq+count, buf.size-size
	o := &operation{
		job: j, action: actionUpdate, lines: buf.lines[:count:count], seq: buf.seq, text: buf.cost,
	}
	buf.lines, buf.cost = buf.lines[count:], ""
	if j.isOver() {
		o.extraWeight = size / logBytesPerOperation
	}
	return o
}

// writeUpdates stores the buffered updates before a call in the handler's transaction, db. They go
// through the results connection if possible, so that they survive a rollback. If the transaction
// has already locked the job, they are written in the transaction instead.
func (j *jobRun) writeUpdates(ctx context.Context, db DB, withProgress bool) error {
	updates, err := j.handOver(ctx, withProgress)
	for i := 0; i < len(updates) && err == nil; i++ {
		err = updates[i].writeIn(ctx, db)
	}
	return err
}

// handOver flushes the job's buffered updates before the handler's transaction locks the job. It
// returns the updates that may not have been stored, which the transaction must write itself. The
// results loop may still send them, but the server ignores log lines whose seq it has seen.
//
// An update is postponed if the transaction already holds that lock, for example after replacing
// the job's own unique key. And behind a full pooler, the results connection may be waiting for the
// very server connection that the transaction occupies, so we can't wait for long.
func (j *jobRun) handOver(ctx context.Context, withProgress bool) (updates []operation, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	buf := j.updates
	if buf == nil {
		j.lockedByTx = true
		return nil, nil
	}
	j.writer.sendUpdates(j, withProgress)
	j.lockedByTx = true
	// Progress is left to the results loop for as long as possible, because other sessions would
	// not see it until the transaction commits.
	isNeeded := func(o *operation) bool {
		return !o.handedOver && (withProgress || o.action == actionUpdate)
	}
	if slices.ContainsFunc(buf.unconfirmed, isNeeded) {
		barrier := &operation{action: actionHandOver}
		j.writer.send(j, barrier)
		j.mu.Unlock()
		limited, cancel := context.WithTimeout(ctx, maxHandOver)
		_, _ = j.writer.awaitResponse(limited, barrier)
		cancel()
		j.mu.Lock()
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for _, o := range buf.unconfirmed {
		if isNeeded(o) {
			o.handedOver = true
			updates = append(updates, operation{
				job: j, action: o.action, value: o.value, lines: o.lines, seq: o.seq, text: o.text,
			})
		}
	}
	if o := j.takeUpdates(math.MaxInt); o != nil {
		// Omit seq: concurrent steps can write out of order, and only this transaction sends these
		// lines.
		o.seq = 0
		updates = append(updates, *o)
	}
	return updates, nil
}

// writeIn stores an update in the handler's transaction, db.
func (o *operation) writeIn(ctx context.Context, db DB) error {
	if o.action == actionProgress {
		return db.QueryRow(ctx, "SELECT jobq.progress($1, $2, $3::text::jsonb)::text",
			o.job.ID, o.job.Token, string(o.value)).Scan(new(*string))
	}
	return db.QueryRow(ctx, `SELECT `+storeUpdatesSQL+` FROM (VALUES ($1::bigint, $2::bigint,
		nullif($3::text, ''), nullif($4::int, 0), nullif($5::text, ''))) x(j, t, lines, seq, cost)`,
		o.job.ID, o.job.Token, o.linesJSON(), o.seq, o.text).Scan(new(*string), new(*string))
}

func (o *operation) linesJSON() string {
	if len(o.lines) == 0 {
		return ""
	}
	return "[" + string(bytes.Join(o.lines, []byte(","))) + "]"
}
