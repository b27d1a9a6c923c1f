// Package dbconn provides a worker's connections, which detect outages and reconnect.
package dbconn

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"jobq/internal/chans"
	"jobq/internal/errtext"
)

// Conn is one of a worker's two database connections, and reconnects automatically. Behind a
// pooler it uses no session settings or prepared statements, so it works with PgBouncer in
// transaction mode.
type Conn struct {
	Source     ConfigFunc
	Worker     string // the worker's name
	Info, Warn func(message string, args ...any)
	Purpose    string                                     // identifies the connection in the log
	Closed     <-chan struct{}                            // closed when the worker exits
	OnConnect  func(pg *pgconn.PgConn, pooled bool) error // optional hook to set up a new session

	// IsNeeded is an optional hook. It reports whether a late statement that was sent at this time
	// must make way for a heartbeat.
	IsNeeded func(sentAt time.Time) bool

	session                 // PG is nil while we are not connected
	spare     *session      // the replacement for a session that has gone silent
	Backoff   time.Duration // delay before the next attempt
	mutex     sync.Mutex    // protects session, lastError and failedAt
	lastError string        // why calls are failing; cleared on success
	failedAt  time.Time     // time of the most recent failure

	interrupted atomic.Bool // Interrupt has closed the socket, so the next error is expected

	SentAt             time.Time         // when the last statement was sent
	hasWorked          bool              // a statement has succeeded since we last connected
	poolerDetected     bool              // an error revealed a pooler that the PID check missed
	preparedStatements map[string]string // maps SQL text to prepared statement name
}

// session is an open connection, and what we have found out about it.
type session struct {
	PG       *pgconn.PgConn
	activity *activityClock
	// Each statement starts with this comment. Unlike a PID, it identifies us behind a pooler too.
	tag                string
	BehindPooler       bool // each transaction may run in a different server session
	OverridesIsolation bool // the default isolation is stricter than READ COMMITTED
}

// QueryCanceled is the SQLSTATE of a cancelled statement.
const QueryCanceled = "57014"

const (
	minBackoff     = 50 * time.Millisecond
	maxBackoff     = 500 * time.Millisecond
	ConnectTimeout = 5 * time.Second // per host
)

var (
	ErrStopped             = errors.New("the worker has stopped")
	ErrMayHaveCommitted    = errors.New("the statement may have committed")
	ErrLivenessUnsupported = errors.New(
		"session liveness does not work behind a pooler, because the server cannot tell when " +
			"the worker disconnects: connect directly, or turn off SessionLiveness")
)

// reconnectSQLStates matches errors caused by the session or server rather than the statement, such
// as a read-only server or a missing jobq extension. Reconnecting may reach a usable server.
var reconnectSQLStates = regexp.MustCompile("^(08|25006|3F000|42883|55000|57P)")

// needsReadCommitted matches the calls that raise SQLSTATE 0A000 under the wrong isolation level.
// From any other call, that code means that the request is unsupported.
var needsReadCommitted = regexp.MustCompile(`jobq\.(_dequeue_any|_wait)\(`)

func requiresReconnect(state, sql string) bool {
	if state == "0A000" {
		return needsReadCommitted.MatchString(sql)
	}
	return reconnectSQLStates.MatchString(state)
}

// sessionChangedSQLStates matches the errors for a missing or duplicate prepared statement. Either
// one means that an undetected pooler has moved us to a different session.
var sessionChangedSQLStates = regexp.MustCompile("^(26000|42P05)$")

// mayHaveCommitted reports whether a statement that was sent may have committed despite this error.
// The server's ordinary errors roll it back, but a connection can be closed after the commit.
func mayHaveCommitted(err error) bool {
	state := errtext.SQLState(err)
	return state == "" || strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57P")
}

// Query runs a statement and calls onRow for each result row, with values in PostgreSQL's binary
// format. wait is how long the statement may block by design. See watch for what happens if the
// response is late.
//
// If the server rejects the statement, the error is a *pgconn.PgError. After any other error, the
// connection is closed, and the error wraps ErrMayHaveCommitted if the statement's fate is unknown.
func (c *Conn) Query(
	wait time.Duration, sql string, args []Param, onRow func([][]byte),
) error {
	if c.PG == nil {
		if err := c.Connect(); err != nil {
			return err
		}
	}
	values, formats := make([][]byte, len(args)), make([]int16, len(args))
	for i, a := range args {
		values[i], formats[i] = a.Value, a.Format
	}
	if onRow == nil {
		onRow = func([][]byte) {}
	}
	run := c.runAutocommit
	if c.OverridesIsolation {
		run = c.runReadCommitted
	}
	lastSentAt := c.SentAt
	err := c.runWatched(wait, func(ctx context.Context) error {
		return run(ctx, sql, values, formats, onRow)
	})
	if err == nil {
		c.hasWorked = true
		c.RecordSuccess()
		return nil
	}
	if c.interrupted.Swap(false) {
		c.Close()
		return ErrStopped
	}
	timedOut := errors.Is(err, context.Canceled)
	if timedOut {
		err = errNoResponse
	}
	changed := sessionChangedSQLStates.MatchString(errtext.SQLState(err))
	c.poolerDetected = c.poolerDetected || changed
	if changed || c.PG.IsClosed() || requiresReconnect(errtext.SQLState(err), sql) {
		c.Close()
		disconnected := mayHaveCommitted(err)
		if disconnected && c.hasWorked && !timedOut {
			// Proxies close idle connections, so it's only an outage if the retry fails too.
			err = errors.New(errtext.Describe(err))
		} else {
			err = c.RecordFailure(err)
		}
		if disconnected && c.SentAt.After(lastSentAt) {
			return fmt.Errorf("%w%.0w", err, ErrMayHaveCommitted)
		}
	}
	return err
}

// runWatched calls run, and cancels its context if watch gives up on the response.
func (c *Conn) runWatched(wait time.Duration, run func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	sentAt, watched := time.Now(), make(chan *session, 1)
	timer := time.AfterFunc(wait+responseTimeout, func() {
		watched <- c.watch(ctx, sentAt)
		cancel()
	})
	err := run(ctx)
	if timer.Stop() {
		return err
	}
	cancel()
	if spare := <-watched; spare != nil && c.PG.IsClosed() {
		c.spare = spare
	} else if spare != nil { // the response came after all
		closeSession(spare.PG)
	}
	c.Backoff = max(c.Backoff, minBackoff) // so that RecordSuccess clears what watch has reported
	return err
}

// runAutocommit runs a statement in autocommit mode.
func (c *Conn) runAutocommit(
	ctx context.Context, sql string, values [][]byte, formats []int16, onRow func([][]byte),
) error {
	r, err := c.send(ctx, sql, values, formats)
	if err != nil {
		return err
	}
	for r.NextRow() {
		onRow(r.Values())
	}
	_, err = r.Close()
	return err
}

// runReadCommitted runs a statement in a READ COMMITTED transaction, in one round trip. Unlike SET,
// this cannot leak to a pooler's other clients.
func (c *Conn) runReadCommitted(
	ctx context.Context, sql string, values [][]byte, formats []int16, onRow func([][]byte),
) error {
	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL READ COMMITTED", nil, nil, nil, nil)
	batch.ExecParams(c.tag+sql, values, nil, formats, []int16{1})
	batch.ExecParams(c.tag+"COMMIT", nil, nil, nil, nil)
	c.SentAt = time.Now()
	results, err := c.PG.ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		if c.PG.Exec(ctx, "ROLLBACK").Close() != nil {
			_ = c.PG.Close(ctx)
		}
		return err
	}
	for _, values := range results[1].Rows {
		onRow(values)
	}
	return nil
}

// statementsToPrepare matches claims, waits and operation batches. These are worth preparing
// because parsing and planning them often takes longer than executing them.
var statementsToPrepare = regexp.MustCompile(`^(SELECT jobq\._|CALL |SELECT \* FROM \()`)

// send starts a statement. Frequently used statements are prepared, except behind a pooler.
func (c *Conn) send(ctx context.Context, sql string, values [][]byte,
	formats []int16) (*pgconn.ResultReader, error) {
	if c.BehindPooler || !statementsToPrepare.MatchString(sql) {
		c.SentAt = time.Now()
		return c.PG.ExecParams(ctx, c.tag+sql, values, nil, formats, []int16{1}), nil
	}
	if c.preparedStatements[sql] == "" {
		// Derive the name from the SQL, so that it refers to the same statement in every session.
		name := fmt.Sprintf("jobq_%.8x", sha256.Sum256([]byte(sql)))
		if _, err := c.PG.Prepare(ctx, name, c.tag+sql, nil); err != nil {
			return nil, err
		}
		c.preparedStatements[sql] = name
	}
	c.SentAt = time.Now()
	return c.PG.ExecPrepared(ctx, c.preparedStatements[sql], values, formats, []int16{1}), nil
}

// RecordFailure increases the backoff, and reports the error. The returned error has no SQLSTATE,
// so that callers don't mistake it for a rejected statement.
func (c *Conn) RecordFailure(err error) error {
	c.Backoff = min(max(2*c.Backoff, minBackoff), maxBackoff)
	if err != ErrLivenessUnsupported {
		err = errors.New(errtext.Describe(err))
	}
	c.reportProblem(err)
	return err
}

// reportProblem makes the worker unhealthy, and logs the error unless it repeats the previous one.
func (c *Conn) reportProblem(err error) {
	problem := fmt.Sprintf("database is unavailable for %s, retrying: %v", c.Purpose, err)
	if c.setLastError(problem) {
		c.Warn(problem)
	}
}

// RecordSuccess resets the backoff, and logs the recovery if calls had been failing.
func (c *Conn) RecordSuccess() {
	if c.Backoff > 0 && c.setLastError("") {
		c.Info("database is available again for " + c.Purpose)
	}
	c.Backoff = 0
}

func (c *Conn) setLastError(problem string) (changed bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	changed, c.lastError = c.lastError != problem, problem
	if problem != "" {
		c.failedAt = time.Now()
	}
	return changed
}

func (c *Conn) FailedWithin(d time.Duration) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return time.Since(c.failedAt) < d
}

// CurrentError describes why calls are failing, or returns "" if they are not.
func (c *Conn) CurrentError() string {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.lastError
}

// WaitBackoff sleeps for a time that grows with each consecutive failure. It returns false if the
// worker has exited.
func (c *Conn) WaitBackoff() bool {
	return !chans.Wait(c.Closed, c.Backoff/2+rand.N(c.Backoff/2+1), nil)
}

// Connect adopts the spare session, or else waits out the backoff and opens a new one. It returns
// ErrStopped if the worker has exited.
func (c *Conn) Connect() (err error) {
	s := c.spare
	if c.spare = nil; s == nil {
		if !c.WaitBackoff() {
			return ErrStopped
		}
		if s, err = c.open(context.Background()); err != nil {
			return c.RecordFailure(err)
		}
	}
	s.BehindPooler = s.BehindPooler || c.poolerDetected
	if c.OnConnect != nil {
		if err := c.OnConnect(s.PG, s.BehindPooler); err != nil {
			closeSession(s.PG)
			return c.RecordFailure(err)
		}
	}
	if chans.Wait(c.Closed, 0, nil) {
		closeSession(s.PG)
		return ErrStopped
	}
	c.preparedStatements, c.hasWorked = map[string]string{}, false
	c.mutex.Lock()
	c.session = *s
	c.mutex.Unlock()
	return nil
}

// open tries each host once. It reloads the configuration on every call to pick up changes to the
// password file.
func (c *Conn) open(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	config, err := Config(ctx, c.Source, c.Worker)
	if err != nil {
		return nil, err
	}
	s := &session{
		activity: &activityClock{createdAt: time.Now()},
		tag:      fmt.Sprintf("/* %012x */ ", rand.Uint64N(1<<48)),
	}
	config.DialFunc = withoutCancelRequests(s.activity.observe(config.DialFunc))
	config.OnNotice = func(_ *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.SeverityUnlocalized == "WARNING" {
			c.Warn("the server warns: " + notice.Message)
		}
	}
	s.PG, err = pgconn.ConnectConfig(context.WithValue(ctx, connectingKey{}, true), &config.Config)
	if err != nil {
		return nil, err
	}
	if err := s.inspect(ctx); err != nil {
		closeSession(s.PG)
		return nil, err
	}
	return s, nil
}

// inspect sets BehindPooler and OverridesIsolation. Most poolers give clients a fake process ID,
// which differs from the backend's.
func (s *session) inspect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	const query = "SELECT pg_backend_pid(), current_setting('default_transaction_isolation')"
	r := s.PG.ExecParams(ctx, query, nil, nil, nil, []int16{1}).Read()
	if r.Err != nil {
		return r.Err
	}
	isolation := string(r.Rows[0][1])
	s.BehindPooler = DecodeInt(r.Rows[0][0]) != int64(s.PG.PID())
	s.OverridesIsolation = isolation == "repeatable read" || isolation == "serializable"
	return nil
}

func closeSession(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx)
}

func (c *Conn) Connected() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.PG != nil
}

func (c *Conn) Close() {
	c.mutex.Lock()
	pg := c.PG
	c.PG = nil
	c.mutex.Unlock()
	if pg != nil {
		closeSession(pg)
	}
}

// ShutDown closes the connection for good.
func (c *Conn) ShutDown() {
	c.Close()
	if c.spare != nil {
		closeSession(c.spare.PG)
	}
}

// Interrupt abandons the running statement by closing the socket. The statement returns ErrStopped.
func (c *Conn) Interrupt() {
	c.mutex.Lock()
	pg := c.PG
	c.mutex.Unlock()
	if pg != nil {
		c.interrupted.Store(true)
		_ = pg.Conn().Close()
	}
}
