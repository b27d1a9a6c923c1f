package dbconn

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"jobq/internal/chans"
)

const (
	responseTimeout = 5 * time.Second // a response is late after this much silence
	// unconfirmedTimeout is how long we wait for a late response if the server can't be asked about
	// it.
	unconfirmedTimeout = 30 * time.Second
	// timeoutGrace is extra time to read a response that arrived while the process was frozen, or
	// while we were asking about it.
	timeoutGrace = 100 * time.Millisecond
)

const isRunningSQL = `SELECT WHERE jobq._is_running($1)`

var (
	errNoResponse   = errors.New("the server did not respond in time")
	errStillRunning = errors.New("the server is still working on a statement")
)

// watch is called when a statement's response is due, and runs until ctx is cancelled or the
// statement should be abandoned. It may return a new session to continue on, because connecting
// again could take long, or fail.
//
// It only gives up if the server is not working on the statement. Abandoning one that is merely
// slow would leave its backend behind, and add to the server's load.
//
// It runs concurrently with Query, and must not modify the connection's session or backoff.
func (c *Conn) watch(ctx context.Context, sentAt time.Time) *session {
	confirmedAt, isLate := time.Now(), false
	for delay := timeoutGrace; !chans.Wait(ctx.Done(), delay, c.Closed); {
		if chans.Wait(c.Closed, 0, nil) || time.Since(confirmedAt) > unconfirmedTimeout {
			return nil
		}
		if delay = responseTimeout - c.activity.silence(); delay > 0 {
			confirmedAt = time.Now()
			continue
		}
		if !isLate {
			isLate = true
			c.reportProblem(errNoResponse)
		}
		spare, isRunning, err := c.askServer(ctx)
		switch {
		case err != nil:
			delay = maxBackoff
		case !isRunning || c.IsNeeded != nil && c.IsNeeded(sentAt):
			chans.Wait(ctx.Done(), timeoutGrace, nil)
			return spare
		default:
			closeSession(spare.PG)
			c.reportProblem(errStillRunning)
			confirmedAt, delay = time.Now(), responseTimeout
		}
	}
	return nil
}

// askServer opens a spare session, and reports whether the connection's statement is running. The
// caller must close the session.
func (c *Conn) askServer(ctx context.Context) (spare *session, isRunning bool, err error) {
	if spare, err = c.open(ctx); err != nil {
		return nil, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	r := spare.PG.ExecParams(ctx, isRunningSQL, [][]byte{[]byte(c.tag)}, nil, nil, nil).Read()
	if spare.PG.IsClosed() {
		return nil, false, r.Err
	}
	return spare, len(r.Rows) > 0, nil
}

// activityClock records when data last moved on a connection, in either direction. A large
// statement or response on a slow link takes long, but is never silent.
type activityClock struct {
	createdAt time.Time
	lastIO    atomic.Int64 // nanoseconds since createdAt
}

func (a *activityClock) touch() { a.lastIO.Store(int64(time.Since(a.createdAt))) }

func (a *activityClock) silence() time.Duration {
	return time.Since(a.createdAt) - time.Duration(a.lastIO.Load())
}

// observe wraps dial so that its connections update the clock.
func (a *activityClock) observe(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return observedConn{conn, a}, nil
	}
}

type observedConn struct {
	net.Conn
	clock *activityClock
}

func (c observedConn) Read(b []byte) (int, error) {
	defer c.clock.touch()
	return c.Conn.Read(b)
}

// Write sends b in pieces, since one call would block until the last byte is sent.
func (c observedConn) Write(b []byte) (written int, err error) {
	const pieceSize = 64 << 10
	for written < len(b) && err == nil {
		var n int
		n, err = c.Conn.Write(b[written:min(written+pieceSize, len(b))])
		written += n
		c.clock.touch()
	}
	return written, err
}
