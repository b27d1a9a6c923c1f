package jobq

import (
	"context"
	"database/sql"
	"reflect"

	"github.com/jackc/pgx/v5"
)

// DB is your application's connection, pool or transaction. The pgx types implement it directly.
// Wrap database/sql types with [SQL].
type DB interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// SQL adapts a *sql.Tx, *sql.DB or *sql.Conn to [DB]. It also accepts the sqlx and bun equivalents.
// For GORM, pass tx.Statement.ConnPool.
func SQL(db interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}) DB {
	// bun has its own placeholder syntax, so bypass it and use the embedded database/sql value.
	if v := reflect.Indirect(reflect.ValueOf(db)); v.Kind() == reflect.Struct {
		for _, name := range []string{"Tx", "Conn", "DB"} {
			if f := v.FieldByName(name); f.IsValid() && f.CanInterface() {
				switch inner := f.Interface().(type) {
				case *sql.Tx:
					return sqlAdapter{inner}
				case *sql.Conn:
					return sqlAdapter{inner}
				case *sql.DB:
					return sqlAdapter{inner}
				}
			}
		}
	}
	return sqlAdapter{db}
}

type sqlAdapter struct {
	db interface {
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
}

func (s sqlAdapter) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return s.db.QueryRowContext(ctx, query, args...)
}

// unwrapDB returns the application's original connection or transaction, without any sqlAdapter.
func unwrapDB(db DB) any {
	if s, ok := db.(sqlAdapter); ok {
		return s.db
	}
	return db
}
