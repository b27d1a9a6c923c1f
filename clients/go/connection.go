package jobq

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
)

// connection is one of a worker's two database connections, and reconnects automatically. Behind a
// pooler it uses no session settings or prepared statements, so it works with PgBouncer in
// transaction mode.
type connection struct {
	source     configFunc
	worker     string // the worker's name
	info, warn func(message string, args ...any)
	purpose    string                                     // identifies the connection in the log
	closed     <-chan struct{}                            // closed when the worker exits
	onConnect  func(pg *pgconn.PgConn, pooled bool) error // optional hook to set up a new session

	// isNeeded is an optional hook. It reports whether a late statement that was sent at this time
	// must make way for a heartbeat.
	isNeeded func(sentAt time.Time) bool

	session                 // pg is nil while we are not connected
	spare     *session      // the replacement for a session that has gone silent
	backoff   time.Duration // delay before the next attempt
	mutex     sync.Mutex    // protects session, lastError and failedAt
	lastError string        // why calls are failing; cleared on success
	failedAt  time.Time     // time of the most recent failure

	interrupted atomic.Bool // interrupt has closed the socket, so the next error is expected

	sentAt             time.Time         // when the last statement was sent
	hasWorked          bool              // a statement has succeeded since we last connected
	poolerDetected     bool              // an error revealed a pooler that the PID check missed
	preparedStatements map[string]string // maps SQL text to prepared statement name
}

// session is an open connection, and what we have found out about it.
type session struct {
	pg       *pgconn.PgConn
	activity *activityClock
	// Each statement starts with this comment. Unlike a PID, it identifies us behind a pooler too.
	tag                string
	behindPooler       bool // each transaction may run in a different server session
	overridesIsolation bool // the default isolation is stricter than READ COMMITTED
}

const sqlStateQueryCanceled = "57014"

const (
	minBackoff     = 50 * time.Millisecond
	maxBackoff     = 500 * time.Millisecond
	connectTimeout = 5 * time.Second // per host
)

var (
	errStopped             = errors.New("the worker has stopped")
	errMayHaveCommitted    = errors.New("the statement may have committed")
	errLivenessUnsupported = errors.New(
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
	state := sqlState(err)
	return state == "" || strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57P")
}

// query runs a statement and calls onRow for each result row, with values in PostgreSQL's binary
// format. wait is how long the statement may block by design. See watch for what happens if the
// response is late.
//
// If the server rejects the statement, the error is a *pgconn.PgError. After any other error, the
// connection is closed, and the error wraps errMayHaveCommitted if the statement's fate is unknown.
func (c *connection) query(
	wait time.Duration, sql string, args []queryParam, onRow func([][]byte),
) error {
	if c.pg == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	values, formats := make([][]byte, len(args)), make([]int16, len(args))
	for i, a := range args {
		values[i], formats[i] = a.value, a.format
	}
	if onRow == nil {
		onRow = func([][]byte) {}
	}
	run := c.runAutocommit
	if c.overridesIsolation {
		run = c.runReadCommitted
	}
	lastSentAt := c.sentAt
	err := c.runWatched(wait, func(ctx context.Context) error {
		return run(ctx, sql, values, formats, onRow)
	})
	if err == nil {
		c.hasWorked = true
		c.recordSuccess()
		return nil
	}
	if c.interrupted.Swap(false) {
		c.close()
		return errStopped
	}
	timedOut := errors.Is(err, context.Canceled)
	if timedOut {
		err = errNoResponse
	}
	changed := sessionChangedSQLStates.MatchString(sqlState(err))
	c.poolerDetected = c.poolerDetected || changed
	if changed || c.pg.IsClosed() || requiresReconnect(sqlState(err), sql) {
		c.close()
		disconnected := mayHaveCommitted(err)
		if disconnected && c.hasWorked && !timedOut {
			// Proxies close idle connections, so it's only an outage if the retry fails too.
			err = errors.New(describeError(err))
		} else {
			err = c.recordFailure(err)
		}
		if disconnected && c.sentAt.After(lastSentAt) {
			return fmt.Errorf("%w%.0w", err, errMayHaveCommitted)
		}
	}
	return err
}

// runWatched calls run, and cancels its context if watch gives up on the response.
func (c *connection) runWatched(wait time.Duration, run func(context.Context) error) error {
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
	if spare := <-watched; spare != nil && c.pg.IsClosed() {
		c.spare = spare
	} else if spare != nil { // the response came after all
		closeSession(spare.pg)
	}
	c.backoff = max(c.backoff, minBackoff) // so that recordSuccess clears what watch has reported
	return err
}

// runAutocommit runs a statement in autocommit mode.
func (c *connection) runAutocommit(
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
func (c *connection) runReadCommitted(
	ctx context.Context, sql string, values [][]byte, formats []int16, onRow func([][]byte),
) error {
	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL READ COMMITTED", nil, nil, nil, nil)
	batch.ExecParams(c.tag+sql, values, nil, formats, []int16{1})
	batch.ExecParams(c.tag+"COMMIT", nil, nil, nil, nil)
	c.sentAt = time.Now()
	results, err := c.pg.ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		if c.pg.Exec(ctx, "ROLLBACK").Close() != nil {
			_ = c.pg.Close(ctx)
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
func (c *connection) send(ctx context.Context, sql string, values [][]byte,
	formats []int16) (*pgconn.ResultReader, error) {
	if c.behindPooler || !statementsToPrepare.MatchString(sql) {
		c.sentAt = time.Now()
		return c.pg.ExecParams(ctx, c.tag+sql, values, nil, formats, []int16{1}), nil
	}
	if c.preparedStatements[sql] == "" {
		// Derive the name from the SQL, so that it refers to the same statement in every session.
		name := fmt.Sprintf("jobq_%.8x", sha256.Sum256([]byte(sql)))
		if _, err := c.pg.Prepare(ctx, name, c.tag+sql, nil); err != nil {
			return nil, err
		}
		c.preparedStatements[sql] = name
	}
	c.sentAt = time.Now()
	return c.pg.ExecPrepared(ctx, c.preparedStatements[sql], values, formats, []int16{1}), nil
}

// recordFailure increases the backoff, and reports the error. The returned error has no SQLSTATE,
// so that callers don't mistake it for a rejected statement.
func (c *connection) recordFailure(err error) error {
	c.backoff = min(max(2*c.backoff, minBackoff), maxBackoff)
	if err != errLivenessUnsupported {
		err = errors.New(describeError(err))
	}
	c.reportProblem(err)
	return err
}

// reportProblem makes the worker unhealthy, and logs the error unless it repeats the previous one.
func (c *connection) reportProblem(err error) {
	problem := fmt.Sprintf("database is unavailable for %s, retrying: %v", c.purpose, err)
	if c.setLastError(problem) {
		c.warn(problem)
	}
}

// recordSuccess resets the backoff, and logs the recovery if calls had been failing.
func (c *connection) recordSuccess() {
	if c.backoff > 0 && c.setLastError("") {
		c.info("database is available again for " + c.purpose)
	}
	c.backoff = 0
}

func (c *connection) setLastError(problem string) (changed bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	changed, c.lastError = c.lastError != problem, problem
	if problem != "" {
		c.failedAt = time.Now()
	}
	return changed
}

func (c *connection) failedWithin(d time.Duration) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return time.Since(c.failedAt) < d
}

// currentError describes why calls are failing, or returns "" if they are not.
func (c *connection) currentError() string {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.lastError
}

// waitBackoff sleeps for a time that grows with each consecutive failure. It returns false if the
// worker has exited.
func (c *connection) waitBackoff() bool {
	return !waitFor(c.closed, c.backoff/2+rand.N(c.backoff/2+1), nil)
}

// connect adopts the spare session, or else waits out the backoff and opens a new one. It returns
// errStopped if the worker has exited.
func (c *connection) connect() (err error) {
	s := c.spare
	if c.spare = nil; s == nil {
		if !c.waitBackoff() {
			return errStopped
		}
		if s, err = c.open(context.Background()); err != nil {
			return c.recordFailure(err)
		}
	}
	s.behindPooler = s.behindPooler || c.poolerDetected
	if c.onConnect != nil {
		if err := c.onConnect(s.pg, s.behindPooler); err != nil {
			closeSession(s.pg)
			return c.recordFailure(err)
		}
	}
	if waitFor(c.closed, 0, nil) {
		closeSession(s.pg)
		return errStopped
	}
	c.preparedStatements, c.hasWorked = map[string]string{}, false
	c.mutex.Lock()
	c.session = *s
	c.mutex.Unlock()
	return nil
}

// open tries each host once. It reloads the configuration on every call to pick up changes to the
// password file.
func (c *connection) open(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	config, err := connConfig(ctx, c.source, c.worker)
	if err != nil {
		return nil, err
	}
	s := &session{
		activity: &activityClock{createdAt: time.Now()},
		tag:      fmt.Sprintf("/* %012x */ ", rand.Uint64N(1<<48)),
	}
	config.DialFunc = withoutCancelRequests(s.activity.observe(config.DialFunc))
	s.pg, err = pgconn.ConnectConfig(context.WithValue(ctx, connectingKey{}, true), &config.Config)
	if err != nil {
		return nil, err
	}
	if err := s.inspect(ctx); err != nil {
		closeSession(s.pg)
		return nil, err
	}
	return s, nil
}

// inspect sets behindPooler and overridesIsolation. Most poolers give clients a fake process ID,
// which differs from the backend's.
func (s *session) inspect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	const query = "SELECT pg_backend_pid(), current_setting('default_transaction_isolation')"
	r := s.pg.ExecParams(ctx, query, nil, nil, nil, []int16{1}).Read()
	if r.Err != nil {
		return r.Err
	}
	isolation := string(r.Rows[0][1])
	s.behindPooler = decodeInt(r.Rows[0][0]) != int64(s.pg.PID())
	s.overridesIsolation = isolation == "repeatable read" || isolation == "serializable"
	return nil
}

func closeSession(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx)
}

func (c *connection) connected() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.pg != nil
}

func (c *connection) close() {
	c.mutex.Lock()
	pg := c.pg
	c.pg = nil
	c.mutex.Unlock()
	if pg != nil {
		closeSession(pg)
	}
}

// shutDown closes the connection for good.
func (c *connection) shutDown() {
	c.close()
	if c.spare != nil {
		closeSession(c.spare.pg)
	}
}

// interrupt abandons the running statement by closing the socket. The statement returns errStopped.
func (c *connection) interrupt() {
	c.mutex.Lock()
	pg := c.pg
	c.mutex.Unlock()
	if pg != nil {
		c.interrupted.Store(true)
		_ = pg.Conn().Close()
	}
}
