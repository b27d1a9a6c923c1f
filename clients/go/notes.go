package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"time"
)

const (
	noteInterval = 100 * time.Millisecond // between periodic sends of lines and costs
	maxNote      = 100000                 // bytes of lines in one operation
	maxNoteCall  = 1000000                // bytes of lines in one call
	maxLines     = 100000                 // of a job, that wait to be sent
	maxLineBytes = 8000000                // of these lines together
)

const progressInterval = time.Second // between a job's progress updates

// The lines of a job that has ended count towards maxUnsent, as one result for so many bytes. Else
// a slot could go on with ever more jobs whose lines wait.
const bytesPerResult = 100

// storeNotes stores the lines and the cost of the job j with the token t.
const storeNotes = `CASE WHEN lines IS NOT NULL THEN jobq.log(j, t, lines::jsonb, seq::int)::text END,
	CASE WHEN cost IS NOT NULL THEN jobq.set_cost(j, t, cost::int)::text END`

// notes buffers a job's log lines, cost and progress, which handlers don't wait for.
type notes struct {
	lines   [][]byte
	size    int  // their bytes
	dropped bool // the worker has logged that it drops lines
	cost    string
	taken   int  // the number of lines before these
	due     bool // a timer and collectNotes will send them

	progress    []byte    // the latest value, if it has not been sent
	progressDue time.Time // the earliest time for the next periodic update
}

// Log appends a JSON value to the job log, which you can stream with [Follow].
//
// An error is logged as text. The call returns immediately, and lines are sent in the background.
// If more than 100,000 lines or 8 MB are waiting to be sent, the worker drops the oldest and logs
// that. Log returns an error if the value cannot be encoded.
func (j *Job) Log(value any) error {
	if err, ok := value.(error); ok {
		value = errorText(err)
	}
	text, err := json.Marshal(value)
	if err == nil {
		j.note(func() { j.addLine(text) })
	}
	return err
}

// addLine keeps the newest lines, as the server does. The caller holds mu.
func (j *Job) addLine(text []byte) {
	n := j.notes
	n.lines, n.size = append(n.lines, text), n.size+len(text)
	for len(n.lines) > maxLines || n.size > maxLineBytes && len(n.lines) > 1 {
		n.size -= len(n.lines[0])
		n.lines[0], n.lines = nil, n.lines[1:]
		if !n.dropped {
			n.dropped = true
			j.log(j.runner.log.Warn,
				"is logging faster than the server can store the lines, so the oldest lines are "+
					"being dropped")
		}
	}
}

// SetCost reports this attempt's actual cost, such as the API tokens it used.
//
// The cost must be a non-negative 32-bit integer, and replaces the estimate counted against the
// rate limits. It is sent in the background.
func (j *Job) SetCost(cost int) error {
	if cost < 0 || cost > math.MaxInt32 {
		return fmt.Errorf("jobq: cost must be a non-negative 32-bit integer, not %d", cost)
	}
	j.note(func() { j.notes.cost = fmt.Sprint(cost) })
	return nil
}

// note changes the job's notes, and has them sent in the background.
func (j *Job) note(change func()) {
	if j.runner == nil {
		return
	}
	j.runner.mu.Lock()
	defer j.runner.mu.Unlock()
	if j.finished || j.lost {
		return
	}
	if j.notes == nil {
		j.notes = &notes{}
	}
	change()
	j.scheduleNotes()
}

// scheduleNotes adds the job to the next periodic send. All jobs' timers fire together, so that
// their notes share a statement. The caller holds mu.
func (j *Job) scheduleNotes() {
	if j.notes.due || j.q == nil { // RunAllIn has no queues
		return
	}
	j.notes.due = true
	time.AfterFunc(time.Until(time.Now().Truncate(noteInterval).Add(noteInterval)), func() {
		j.runner.results.addNotesDue(j)
	})
}

// addNotesDue has the job's notes sent in the next round.
func (r *results) addNotesDue(j *Job) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notesDue = append(r.notesDue, j)
	r.work.Signal()
}

// collectNotes queues the notes that are due, unless earlier notes of the same job are postponed.
// It only runs between rounds, so during an outage, lines stay in their jobs' size-limited buffers.
// The caller holds mu.
func (r *results) collectNotes() {
	due := r.notesDue
	r.notesDue = nil
	for _, j := range due {
		if r.postponed.hasNotes(j) {
			r.notesDue = append(r.notesDue, j)
			continue
		}
		j.notes.due = false
		j.sendNotes(!j.ending && time.Now().After(j.notes.progressDue))
		if j.notes.progress != nil && !j.finished && !j.lost {
			j.scheduleNotes()
		}
	}
}

// takeNotes removes the first lines and the cost from a job. It returns nil if there is nothing.
// The caller holds mu.
func (j *Job) takeNotes(maxBytes int) *operation {
	n, count, size := j.notes, 0, 0
	if n == nil {
		return nil
	}
	for ; count < len(n.lines) && size < maxBytes; count++ {
		size += len(n.lines[count])
	}
	if count == 0 && n.cost == "" {
		return nil
	}
	n.taken, n.size = n.taken+count, n.size-size
	o := &operation{job: j, action: note, lines: n.lines[:count:count], seq: n.taken, text: n.cost}
	n.lines, n.cost = n.lines[count:], ""
	if j.finished {
		o.extra = size / bytesPerResult
	}
	return o
}

// sendNotes queues the job's notes, except those that would wait for its own transaction. The
// caller holds mu.
func (j *Job) sendNotes(withProgress bool) {
	n := j.notes
	if n == nil || j.lost || j.q == nil {
		return
	}
	if withProgress && n.progress != nil {
		j.runner.results.add(&operation{job: j, action: progress, value: n.progress})
		n.progress, n.progressDue = nil, time.Now().Add(progressInterval)
	}
	for !j.locked {
		o := j.takeNotes(maxNote)
		if o == nil {
			return
		}
		j.runner.results.add(o)
	}
}

// writeNotes stores the notes before a call in the transaction db. They outlast its rollback,
// unless it has locked the job before them.
func (j *Job) writeNotes(ctx context.Context, db DB, withProgress bool) error {
	j.runner.mu.Lock()
	apart := j.notes != nil && j.q != nil && (!j.locked || withProgress && j.notes.progress != nil)
	if apart {
		j.sendNotes(withProgress)
		j.locked = true
	}
	j.runner.mu.Unlock()
	if apart {
		if _, err := j.execute(ctx, nil, &operation{action: flush, final: true}, ""); err != nil {
			return err
		}
	}
	j.runner.mu.Lock()
	o := j.takeNotes(math.MaxInt)
	j.runner.mu.Unlock()
	if o == nil {
		return nil
	}
	return db.QueryRow(ctx, `SELECT `+storeNotes+` FROM (VALUES ($1::bigint, $2::bigint,
		nullif($3::text, ''), NULL, nullif($4::text, ''))) x(j, t, lines, seq, cost)`,
		j.ID, j.Token, o.linesText(), o.text).Scan(new(*string), new(*string))
}

// sendNoteBatches sends notes in calls of about maxNoteCall bytes, because a call needs several
// times its size in memory.
func (r *results) sendNoteBatches(ops []*operation, wait time.Duration) {
	first, size := 0, 0
	for i, o := range ops {
		for _, line := range o.lines {
			size += len(line)
		}
		if size >= maxNoteCall || i == len(ops)-1 {
			r.sendBatch(ops[first:i+1], wait)
			first, size = i+1, 0
		}
	}
}

func (o *operation) linesText() string {
	if len(o.lines) == 0 {
		return ""
	}
	return "[" + string(bytes.Join(o.lines, []byte(","))) + "]"
}

// recoverNote bisects a rejected note to isolate the bad line or cost.
func (r *results) recoverNote(o *operation, err error) {
	switch {
	case sqlState(err) == "JQ001": // the heartbeat or the result tells of the lost lease
	case faultOf(err) == faultRejected && (len(o.lines) > 1 || len(o.lines) == 1 && o.text != ""):
		half := max(len(o.lines)/2, 1)
		first := &operation{job: o.job, action: note, lines: o.lines[:half],
			seq: o.seq - len(o.lines) + half}
		r.sendBatch([]*operation{first}, noWait)
		o.lines = o.lines[half:]
		r.sendBatch([]*operation{o}, noWait)
	case len(o.lines) > 0:
		o.job.log(r.log.Error, "could not store some log lines: "+reasonOf(err))
	default:
		o.job.log(r.log.Error, "could not store its cost: "+reasonOf(err))
	}
}
