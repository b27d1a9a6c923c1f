package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

type callerKey struct{}

func setAccess(ctx context.Context, conn *pgx.Conn) (bool, error) {
	n, _ := ctx.Value(callerKey{}).(int)
	_, err := conn.Exec(ctx, fmt.Sprint("SET default_transaction_read_only = ", n%2 == 1))
	return true, err
}

// enqueueEach runs the enqueue_each command.
func enqueueEach(kind jobq.Definition[json.RawMessage], c command) []any {
	timeout := time.Duration(c.Timeout) * time.Millisecond
	config := pool.Config()
	config.ConnConfig.ConnectTimeout = timeout
	switch c.Hook {
	case "connection":
		config.PrepareConn = setAccess
	case "tracing":
		config.ConnConfig.Tracer = multitracer.New()
	}
	db, err := pgxpool.NewWithConfig(ctx, config)
	must(err)
	defer db.Close()

	ids := make([]any, len(c.Payloads))
	var calls sync.WaitGroup
	for i, payload := range c.Payloads {
		calls.Go(func() {
			time.Sleep(time.Duration(i*c.Every) * time.Millisecond)
			n, _ := strconv.Atoi(string(payload))
			ctx, start := context.WithValue(ctx, callerKey{}, n), time.Now()
			if timeout > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, timeout)
				defer cancel()
			}
			if id, err := kind.Enqueue(ctx, db, payload); err == nil {
				ids[i] = fmt.Sprint(id)
			} else {
				tell(object{"event": "enqueue_failed", "ms": time.Since(start).Milliseconds()})
			}
		})
	}
	calls.Wait()
	return ids
}
