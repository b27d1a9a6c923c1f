package jobq

// This file sends the concurrent enqueues on a pgx pool as one statement, so that they share a
// commit.
//
// Each queue has a few senders, and each sender uses one connection. A call starts a sender if it
// can, so nothing delays a lone enqueue. Otherwise, it goes with the next statement that any of the
// queue's senders starts. clients/shared-enqueues.md gives the reasons for the rules.

import (
	"container/list"
	"context"
	"errors"
	"math"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/puddle/v2"

	"jobq/internal/errtext"
)

const (
	usualSenders   = 2
	maxSenderWait  = 10 * time.Millisecond // a call that has waited this long starts another sender
	maxSharedJobs  = 500                   // per statement
	maxSharedBytes = 1000000               // per statement, unless it has only one job
)

// The sub-selects keep the planner from replanning for small batches.
const sharedSQL = `SELECT jobq._enqueue($1, payload, nullif(name, ''), nullif(options, ''))
	FROM unnest((SELECT $2::text[]), (SELECT $3::text[]), (SELECT $4::text[]))
		job (payload, name, options)`

// rolledBack matches the SQLSTATEs that prove that a statement was rolled back, and that may be due
// to one of its jobs. A cancellation (57014) proves nothing, as it can be reported after a commit.
var rolledBack = regexp.MustCompile("^(0A|22|23|40001|40P01|42|54|55P03|JQ|P0)")

// encodedJob holds the arguments of jobq._enqueue. An empty name or options stands for NULL.
type encodedJob struct {
	laneKey
	payload, name, options string
}

// laneKey determines which jobs may share a statement. Jobs in groups take more locks at commit.
type laneKey struct {
	queue   string
	inGroup bool
}

// insertJob enqueues one job with a statement of its own, and returns what jobq._enqueue returns.
func insertJob(ctx context.Context, db DB, job encodedJob) (id *string, err error) {
	query, values := "SELECT jobq._enqueue($1, $2, $3, NULL)", []any{job.queue, job.payload, nil}
	if job.name != "" {
		values[2] = job.name
	}
	if job.options != "" {
		query, values = "SELECT jobq._enqueue($1, $2, $3, $4)", append(values, job.options)
	}
	err = db.QueryRow(ctx, query, values...).Scan(&id)
	return id, err
}

func insertJobs(ctx context.Context, conn *pgxpool.Conn, calls []*enqueueCall) ([]*string, error) {
	if len(calls) == 1 {
		id, err := insertJob(ctx, conn, calls[0].job)
		return []*string{id}, err
	}
	n := len(calls)
	payloads, names, options := make([]string, n), make([]string, n), make([]string, n)
	for i, call := range calls {
		payloads[i], names[i], options[i] = call.job.payload, call.job.name, call.job.options
	}
	rows, err := conn.Query(ctx, sharedSQL, calls[0].job.queue, payloads, names, options)
	if err != nil {
		return nil, err
	}
	return pgx.AppendRows(make([]*string, 0, n), rows, pgx.RowTo[*string])
}

// enqueueShared is like insertJob, but may share the statement with other calls.
func enqueueShared(ctx context.Context, db DB, job encodedJob) (*string, error) {
	// With the simple protocol, a NUL would fail the statement without proving a rollback.
	if pool, ok := db.(*pgxpool.Pool); ok &&
		!strings.Contains(job.payload, "\x00") && !strings.Contains(job.name, "\x00") {
		if shared := sharedPoolFor(pool); shared.canShare {
			return shared.enqueue(ctx, pool, job)
		}
	}
	return insertJob(ctx, db, job)
}

// sharedPool is our state for one pool. Only its lanes refer to the pool, so an unused pool can be
// garbage collected.
type sharedPool struct {
	canShare bool // cached, because Pool.Config makes a deep copy
	maxConns int

	mu    sync.Mutex        // also protects the lanes and their calls
	lanes map[laneKey]*lane // the lanes that have a sender
}

var sharedPools sync.Map // maps a weak.Pointer[pgxpool.Pool] to its *sharedPool

func sharedPoolFor(pool *pgxpool.Pool) *sharedPool {
	key := weak.Make(pool)
	shared, found := sharedPools.Load(key)
	if !found {
		config := pool.Config()
		//lint:ignore SA1019 BeforeAcquire is deprecated, but pgx still calls it
		hasHook := config.PrepareConn != nil || config.BeforeAcquire != nil
		shared, found = sharedPools.LoadOrStore(key, &sharedPool{
			canShare: !hasHook && config.MaxConns > 1,
			maxConns: int(config.MaxConns), lanes: map[laneKey]*lane{},
		})
		if !found {
			runtime.AddCleanup(pool, sharedPools.Delete, any(key))
		}
	}
	return shared.(*sharedPool)
}

func (s *sharedPool) enqueue(
	ctx context.Context, pool *pgxpool.Pool, job encodedJob,
) (*string, error) {
	s.mu.Lock()
	l := s.lanes[job.laneKey]
	if l == nil {
		l = &lane{sharedPool: s, pool: pool, key: job.laneKey}
		s.lanes[job.laneKey] = l
	}
	if l.senders < usualSenders || mayBeClosed(pool.Stat()) {
		l.senders++
		s.mu.Unlock()
		return l.sendAlone(ctx, job)
	}
	l.callCount++
	call := &enqueueCall{
		ctx: ctx, job: job, number: l.callCount, maxJobs: maxSharedJobs, done: make(chan struct{}),
	}
	call.element = l.pending.PushBack(call)
	l.onPendingChanged()
	s.mu.Unlock()
	return l.await(call)
}

// mayBeClosed is true for a pool that is closing, which pgx does not report, and for one that has
// yet to open a spare connection. Acquiring a connection either fails or opens one.
func mayBeClosed(s *pgxpool.Stat) bool {
	return s.IdleConns() == 0 && s.ConstructingConns() == 0 && !isFull(s)
}

// isFull reports whether others may be waiting for a connection.
func isFull(s *pgxpool.Stat) bool { return s.IdleConns() == 0 && s.TotalConns() >= s.MaxConns() }

// enqueueCall is a call that waits for a sender.
type enqueueCall struct {
	ctx     context.Context
	job     encodedJob
	number  int64 // its position among the lane's calls
	maxJobs int   // the limit for its statement, which each rollback halves

	element   *list.Element    // set while it is pending
	statement *sharedStatement // set while it is being sent

	done chan struct{} // closed once id and err are set
	id   *string
	err  error
}

type sharedStatement struct {
	calls   []*enqueueCall
	callers int // how many of the calls have yet to give up
	cancel  context.CancelFunc
}

// lane holds the calls that may share a statement.
type lane struct {
	*sharedPool
	pool *pgxpool.Pool
	key  laneKey

	senders   int
	callCount int64
	pending   list.List // the calls that are waiting for a sender

	// These are set while calls are pending.
	lateTimer    *time.Timer
	whilePending context.Context // limits a sender's wait for a connection
	endPending   context.CancelFunc
}

// await returns a call's result, or withdraws the call when its context ends.
func (l *lane) await(call *enqueueCall) (*string, error) {
	select {
	case <-call.done:
		return call.id, call.err
	case <-call.ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if call.element != nil {
		l.pending.Remove(call.element)
		l.onPendingChanged()
	} else if s := call.statement; s != nil {
		if s.callers--; s.callers == 0 {
			s.cancel()
		}
	} else if call.id != nil {
		return call.id, nil
	}
	return nil, call.ctx.Err()
}

// onPendingChanged starts or stops the timer and the context. The caller must hold mu.
func (l *lane) onPendingChanged() {
	if hasCalls := l.pending.Len() > 0; hasCalls && l.lateTimer == nil {
		l.lateTimer = time.AfterFunc(maxSenderWait, l.onLate)
		l.whilePending, l.endPending = context.WithCancel(context.Background())
	} else if !hasCalls && l.lateTimer != nil {
		l.lateTimer.Stop()
		l.endPending()
		l.lateTimer, l.whilePending, l.endPending = nil, nil, nil
	}
}

func (l *lane) onLate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lateTimer == nil {
		return
	}
	l.lateTimer.Reset(maxSenderWait)
	if l.senders < l.maxConns {
		l.senders++
		go l.run(nil)
	}
}

// sendAlone is a new sender's first statement, which runs on the caller's goroutine. If calls are
// pending afterwards, the sender continues in the background.
func (l *lane) sendAlone(ctx context.Context, job encodedJob) (id *string, err error) {
	var conn *pgxpool.Conn
	defer func() {
		if l.continueOrExit() != nil {
			go l.run(conn)
		} else if conn != nil {
			conn.Release()
		}
	}()
	if conn, err = l.pool.Acquire(ctx); err != nil {
		return nil, err
	}
	return insertJob(ctx, conn, job)
}

// continueOrExit returns whilePending. If that is nil, it removes the calling sender.
func (l *lane) continueOrExit() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.whilePending == nil {
		if l.senders--; l.senders == 0 {
			delete(l.lanes, l.key)
		}
	}
	return l.whilePending
}

// run is a sender's loop. It starts with the given connection, which may be nil.
func (l *lane) run(conn *pgxpool.Conn) {
	for {
		if conn != nil {
			l.sendPending(conn)
			conn.Release()
		}
		ctx := l.continueOrExit()
		if ctx == nil {
			return
		}
		l.mu.Lock()
		lastCall := l.callCount
		l.mu.Unlock()
		var err error
		if conn, err = l.pool.Acquire(ctx); err != nil && l.onAcquireError(ctx, err, lastCall) {
			return
		}
	}
}

// onAcquireError fails one call, as a query would: the oldest, if it was already waiting when the
// attempt began, after the call numbered lastCall. If the pool is closing, it leaves the calls to
// any other sender instead, and removes this one.
func (l *lane) onAcquireError(ctx context.Context, err error, lastCall int64) (mustExit bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, puddle.ErrClosedPool) && l.senders > 1 {
		l.senders--
		return true
	}
	if ctx.Err() != nil { // otherwise, calls are still pending
		return false
	}
	if call := l.pending.Front().Value.(*enqueueCall); call.number <= lastCall {
		l.pending.Remove(call.element)
		l.onPendingChanged()
		call.element, call.err = nil, err
		close(call.done)
	}
	return false
}

// sendPending sends statements while calls are pending, so that closing the pool waits for them.
// Once the pool is full, it only sends the calls that it already has, so that others get a turn.
func (l *lane) sendPending(conn *pgxpool.Conn) {
	for lastCall := int64(math.MaxInt64); !conn.Conn().IsClosed(); {
		ctx, statement := l.startStatement(lastCall)
		if statement == nil {
			return
		}
		ids, err := insertJobs(ctx, conn, statement.calls)
		statement.cancel()
		callCount := l.finishStatement(statement.calls, ids, err)
		if isFull(l.pool.Stat()) {
			lastCall = min(lastCall, callCount)
		} else {
			lastCall = math.MaxInt64
		}
	}
}

// startStatement returns the next statement and its context, or nil if no call up to the number
// lastCall is pending.
func (l *lane) startStatement(lastCall int64) (context.Context, *sharedStatement) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if first := l.pending.Front(); first == nil || first.Value.(*enqueueCall).number > lastCall {
		return nil, nil
	}
	calls := l.take()
	if len(calls) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	statement := &sharedStatement{calls, len(calls), cancel}
	for _, call := range calls {
		call.statement = statement
	}
	return ctx, statement
}

// take removes and returns the calls for the next statement. It drops those whose context has
// ended. The caller must hold mu.
func (l *lane) take() (calls []*enqueueCall) {
	for size, maxJobs := 0, maxSharedJobs; l.pending.Len() > 0; {
		call := l.pending.Front().Value.(*enqueueCall)
		if call.ctx.Err() == nil {
			size += len(call.job.payload) + len(call.job.options)
			maxJobs = min(maxJobs, call.maxJobs)
			if len(calls) >= maxJobs || len(calls) > 0 && size > maxSharedBytes {
				break
			}
			calls = append(calls, call)
		}
		l.pending.Remove(call.element)
		call.element = nil
	}
	l.onPendingChanged()
	return calls
}

// finishStatement gives the calls their results, or makes them pending again to be sent in halves.
// It returns callCount.
func (l *lane) finishStatement(calls []*enqueueCall, ids []*string, err error) int64 {
	mustSplit := err != nil && len(calls) > 1 && rolledBack.MatchString(errtext.SQLState(err))
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, call := range slices.Backward(calls) {
		call.statement = nil
		if !mustSplit {
			if call.err = err; err == nil {
				call.id = ids[i]
			}
			close(call.done)
		} else if call.ctx.Err() == nil {
			call.element, call.maxJobs = l.pending.PushFront(call), (len(calls)+1)/2
		}
	}
	l.onPendingChanged()
	return l.callCount
}
