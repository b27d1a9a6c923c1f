package jobq

import (
	"fmt"
	"sync"
	"time"

	"jobq/internal/chans"
)

const (
	maxBufferedMessages = 10000
	logFlushTimeout     = time.Second
)

// relayLogger passes each message to relay, which decides when to write it.
type relayLogger struct {
	next  Logger
	relay func(write func())
}

func (l relayLogger) Info(text string, args ...any) { l.relay(func() { l.next.Info(text, args...) }) }
func (l relayLogger) Warn(text string, args ...any) { l.relay(func() { l.next.Warn(text, args...) }) }
func (l relayLogger) Error(text string, args ...any) {
	l.relay(func() { l.next.Error(text, args...) })
}

// logBuffer writes a running worker's messages in the background. A logger blocks if nobody reads
// its pipe, and that must not hold up heartbeats, results, or anyone who needs the worker's mutex.
type logBuffer struct {
	log Logger // the application's

	mu      sync.Mutex
	writes  chan func() // nil unless the worker is running
	dropped int         // messages that didn't fit since we last said so
}

// start begins buffering. The returned function ends it, and waits briefly for the rest.
func (b *logBuffer) start() (flush func()) {
	writes := make(chan func(), maxBufferedMessages)
	b.setChannel(writes)
	done := runInBackground(func() {
		for write := range writes {
			if write(); len(writes) == 0 {
				b.reportDropped()
			}
		}
	})
	return func() {
		b.setChannel(nil)
		close(writes)
		chans.Wait(done, logFlushTimeout, nil)
	}
}

func (b *logBuffer) setChannel(writes chan func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = writes
}

// add buffers a message, or drops it if the buffer is full. If the worker is not running, as in
// Perform, it writes the message itself.
func (b *logBuffer) add(write func()) {
	b.mu.Lock()
	if b.writes == nil {
		b.mu.Unlock()
		write()
		return
	}
	defer b.mu.Unlock()
	select {
	case b.writes <- write:
	default:
		b.dropped++
	}
}

func (b *logBuffer) reportDropped() {
	b.mu.Lock()
	dropped := b.dropped
	b.dropped = 0
	b.mu.Unlock()
	if dropped > 0 {
		b.log.Warn(fmt.Sprintf("dropped %d log messages because the logger could not keep up", dropped))
	}
}

// slotLog returns the logger for how a job's run ended. If the job has started, the caller is its
// own goroutine, which must call writeHeldLog before it releases mu. The caller must hold mu.
func (r *jobRunner) slotLog(job *jobRun) Logger {
	if !job.started {
		return r.log
	}
	return relayLogger{r.logBuffer.log, func(write func()) { r.heldLog = append(r.heldLog, write) }}
}

// writeHeldLog writes the messages from slotLog, now that their jobs' outcomes are queued. They are
// never dropped: a blocked logger holds up the slot instead. The caller must hold mu, which is
// released meanwhile.
func (r *jobRunner) writeHeldLog() {
	if held := r.heldLog; held != nil {
		r.heldLog = nil
		r.mu.Unlock()
		defer r.mu.Lock()
		for _, write := range held {
			write()
		}
	}
}
