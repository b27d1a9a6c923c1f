// Package drivers opens transactions with each supported driver and ORM.
package drivers

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq" // registers the "postgres" driver
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"jobq"
)

// Transaction runs a function in a transaction, and rolls back if the function returns an error.
type Transaction func(ctx context.Context, do func(jobq.DB) error) error

// Open returns a Transaction for each driver, keyed by name. Drivers based on pgx use the given
// query mode, unless their name specifies another. Behind PgBouncer, choose a mode that does not
// use prepared statements.
func Open(url string, mode pgx.QueryExecMode) (map[string]Transaction, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.DefaultQueryExecMode = mode
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	pqDB, err := sql.Open("postgres", url)
	if err != nil {
		return nil, err
	}
	pgxDB := stdlib.OpenDB(*config.ConnConfig)
	gormDB, err := gorm.Open(postgres.New(postgres.Config{Conn: pgxDB}), &gorm.Config{Logger: logger.Discard, DisableAutomaticPing: true})
	if err != nil {
		return nil, err
	}
	bunDB, sqlxDB := bun.NewDB(pgxDB, pgdialect.New()), sqlx.NewDb(pqDB, "postgres")
	all := map[string]Transaction{
		"pgx": func(ctx context.Context, do func(jobq.DB) error) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return do(tx) })
		},
		"sql/pgx": standard(pgxDB),
		"sql/pq":  standard(pqDB),
		"sqlx": func(ctx context.Context, do func(jobq.DB) error) error {
			tx, err := sqlxDB.BeginTxx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if err := do(jobq.SQL(tx)); err != nil {
				return err
			}
			return tx.Commit()
		},
		"bun": func(ctx context.Context, do func(jobq.DB) error) error {
			return bunDB.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error { return do(jobq.SQL(tx)) })
		},
		"gorm": func(ctx context.Context, do func(jobq.DB) error) error {
			return gormDB.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return do(jobq.SQL(tx.Statement.ConnPool)) })
		},
	}
	for name, mode := range map[string]pgx.QueryExecMode{
		"pgx simple": pgx.QueryExecModeSimpleProtocol, "pgx exec": pgx.QueryExecModeExec, "pgx describe": pgx.QueryExecModeCacheDescribe,
	} {
		config := config.ConnConfig.Copy()
		config.DefaultQueryExecMode = mode
		all[name] = func(ctx context.Context, do func(jobq.DB) error) error {
			conn, err := pgx.ConnectConfig(ctx, config)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(ctx) }()
			return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return do(tx) })
		}
	}
	return all, nil
}

func standard(db *sql.DB) Transaction {
	return func(ctx context.Context, do func(jobq.DB) error) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := do(jobq.SQL(tx)); err != nil {
			return err
		}
		return tx.Commit()
	}
}
