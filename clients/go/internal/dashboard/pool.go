package dashboard

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	MaxConnections = 2
	// timeout limits the wait for a connection and, separately, the transaction itself.
	timeout = 10 * time.Second
)

type dashboardQuery func(statement string, args ...any) pgx.Row

// transaction runs work in a transaction, and commits unless it returns an error. Cancelling ctx
// only aborts the wait for a connection, because interrupting a statement would make the driver
// close one of the application's connections.
func (m *Mount) transaction(ctx context.Context, work func(dashboardQuery) error) error {
	acquireCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case m.Slots <- struct{}{}:
		defer func() { <-m.Slots }()
	case <-acquireCtx.Done():
		return acquireCtx.Err()
	}
	if pool, ok := m.Source.(*pgxpool.Pool); ok {
		return pgxTransaction(acquireCtx, pool, work)
	}
	return sqlTransaction(acquireCtx, m.Source.(*sql.DB), work)
}

func pgxTransaction(
	acquireCtx context.Context, pool *pgxpool.Pool, work func(dashboardQuery) error,
) error {
	conn, err := pool.Acquire(acquireCtx)
	if err != nil {
		return err
	}
	defer conn.Release()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(acquireCtx), timeout)
	defer cancel()
	options := pgx.TxOptions{IsoLevel: pgx.ReadCommitted}
	return pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) error {
		return work(func(statement string, args ...any) pgx.Row {
			// This mode leaves no prepared statements on the connection.
			return tx.QueryRow(ctx, statement, append([]any{pgx.QueryExecModeExec}, args...)...)
		})
	})
}

func sqlTransaction(
	acquireCtx context.Context, pool *sql.DB, work func(dashboardQuery) error,
) error {
	conn, err := pool.Conn(acquireCtx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(acquireCtx), timeout)
	defer cancel()
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	err = work(func(statement string, args ...any) pgx.Row {
		return tx.QueryRowContext(ctx, statement, args...)
	})
	if err != nil {
		return err
	}
	return tx.Commit()
}
