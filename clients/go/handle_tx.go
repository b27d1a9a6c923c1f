package jobq

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"jobq/internal/errtext"
)

// HandleTx registers a transactional handler. Its writes through tx commit together with the job's
// completion, so they happen exactly once. Effects outside the database can still repeat.
//
// Return nil to commit, or an error to roll back. Never commit or roll back yourself, even with
// defer. Calling tx.Commit only returns an error. If the handler returns that error or ends the
// transaction, the job is marked dead so that no write is repeated.
//
// The handler cannot wait, because it would repeat its writes when the job resumes: [Job.Suspend],
// [Run], [RunMany] and [ChildHandle.Result] mark the job dead. Wait in a regular handler, and make
// the writes in a transactional child job. Steps, checkpoints, [Start] and [Job.ContinueAsNew]
// are allowed.
//
// Parallel steps share tx. They may call its Exec and QueryRow methods concurrently, because those
// statements take turns with each other and with the saving of steps. Use its other methods, such
// as Query, only while no other goroutine is running a step or using tx.
//
// The pool is usually a *pgxpool.Pool, and its role needs the consume privilege. Each running
// handler holds a connection, so make the pool larger than the concurrency of the queues that use
// it. The worker warns at startup if it is smaller. Handlers that take a second connection from the
// same pool can block each other forever. Closing the pool stops the worker with an error.
//
// If the pool returns an error, or has no connection within half of the job's timeout, the job is
// released without using an attempt, and [Worker.Health] shows why.
func HandleTx[T any](w *Worker, definition Definition[T], pool interface {
	Begin(context.Context) (pgx.Tx, error)
}, fn func(ctx context.Context, payload T, job *Job, tx pgx.Tx) (any, error)) {
	panicIfNil(definition.name, "pool", pool)
	registerTxHandler(w, definition, pool,
		func(ctx context.Context, run func(pgx.Tx, DB) error) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return run(tx, tx) })
		}, fn)
}

// HandleSQL is like [HandleTx], but for database/sql. Use tx only while no other goroutine is
// running a step, because saving that step needs the same connection.
func HandleSQL[T any](w *Worker, definition Definition[T], db *sql.DB,
	fn func(ctx context.Context, payload T, job *Job, tx *sql.Tx) (any, error)) {
	panicIfNil(definition.name, "database", db)
	registerTxHandler(w, definition, db,
		func(ctx context.Context, run func(*sql.Tx, DB) error) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if err := run(tx, SQL(tx)); err != nil {
				return err
			}
			return tx.Commit()
		}, fn)
}

// HandleIn is like [HandleTx], but for any database library, such as GORM. The begin function must
// open a transaction and call run, passing that transaction both as your own type and as a [DB]. It
// must commit if run returns nil, and otherwise roll back. If it returns an error without calling
// run, the job is released. The rule for parallel steps in [HandleSQL] applies here too.
//
// Open the transaction with the context you are given, and limit its duration with [Timeout]. If
// your own deadline expires, database/sql rolls back. The worker cannot distinguish that from a
// commit by the handler, and marks the job dead.
func HandleIn[T, Tx any](w *Worker, definition Definition[T],
	begin func(ctx context.Context, run func(Tx, DB) error) error,
	fn func(ctx context.Context, payload T, job *Job, tx Tx) (any, error)) {
	panicIfNil(definition.name, "begin function", begin)
	registerTxHandler(w, definition, nil, begin, fn)
}

// registerTxHandler implements HandleTx, HandleSQL and HandleIn. source is the pool that begin
// acquires its connection from, or nil if unknown.
func registerTxHandler[T, Tx any](w *Worker, definition Definition[T], source any,
	begin func(ctx context.Context, run func(Tx, DB) error) error,
	fn func(ctx context.Context, payload T, job *Job, tx Tx) (any, error)) {
	panicIfNil(definition.name, "handler", fn)
	pool := w.pools.register(source, definition.queue)
	runOnce := func(ctx context.Context, payload T, job *Job, host jobHost) (value any, err error) {
		var outcome, committed RunOutcome
		outer, checkpointsBefore := job.tx.Load(), job.savedCheckpoints.Load()
		defer func() {
			if committed == "" {
				job.savedCheckpoints.Store(checkpointsBefore)
			}
			host.leaveTransaction(committed, outer)
		}()
		began, begin := false, begin
		if outer != nil { // under RunAllIn, use the test's transaction
			if tx, ok := unwrapDB(outer.db).(Tx); ok {
				begin = func(_ context.Context, run func(Tx, DB) error) error {
					return run(tx, outer.db)
				}
			}
		}
		pool.track(job, false)
		defer pool.untrack(job)
		err = begin(ctx, func(tx Tx, db DB) (err error) {
			began = true
			pool.track(job, true)
			shared := &jobTransaction{db: db, isHandlers: true}
			if err := host.enterTransaction(shared); err != nil {
				return err
			}
			defer shared.close() // in case of runtime.Goexit
			if pgxTx, ok := any(&tx).(*pgx.Tx); ok {
				*pgxTx = handlerTx{*pgxTx, shared, job}
			}
			// Recover from a panic here, so that we can still detect a commit by the handler.
			value, err = job.callHandler(ctx, func() (any, error) {
				return callRecovering(ctx,
					func(ctx context.Context) (any, error) { return fn(ctx, payload, job, tx) })
			})
			shared.close()
			outcome, err = host.finishTransaction(ctx, db, value, err)
			return err
		})
		if err == nil {
			committed = outcome
		}
		// If the pool is closed, stop the worker, but only if the handler is tied to that pool. A
		// custom begin function might use a different pool for the next job.
		if !began && pool.source != nil && isClosedPool(err) {
			return nil, host.onClosedPool(w.pools, err)
		}
		if committed != "" && committed != RunCompleted {
			return nil, ErrSuspended
		}
		return value, err
	}
	register(w, definition, func(
		ctx context.Context, payload T, job *Job, host jobHost,
	) (any, error) {
		return host.runTransaction(pool, func() (any, error) {
			for attempt := 1; ; attempt++ {
				value, err := runOnce(ctx, payload, job, host)
				switch errtext.SQLState(err) {
				case "40001", "40P01", "55P03": // serialization failure, deadlock or lock timeout
					if attempt < 4 && ctx.Err() == nil {
						continue
					}
				}
				return value, err
			}
		})
	})
}
