package jobq

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
)

// jobTransaction is the transaction in which a job's steps and waits are stored. A connection can't
// be used concurrently, so the statements of parallel steps take turns.
type jobTransaction struct {
	db         DB
	isHandlers bool // begun for a transactional handler, rather than by RunAllIn's caller

	mu     sync.Mutex // held during a statement
	closed bool
}

// use runs a statement, unless the transaction is closed.
func (t *jobTransaction) use(statement func() error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return pgx.ErrTxClosed
	}
	return statement()
}

// close waits for the current statement, and rejects later ones. Steps can outlive their handler,
// and must not interfere with the commit, the rollback or the connection's next transaction.
func (t *jobTransaction) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// QueryRow defers the query until Scan, because the connection is busy until then.
func (t *jobTransaction) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return scanFunc(func(targets ...any) error {
		return t.use(func() error { return t.db.QueryRow(ctx, query, args...).Scan(targets...) })
	})
}

type scanFunc func(targets ...any) error

func (f scanFunc) Scan(targets ...any) error { return f(targets...) }
