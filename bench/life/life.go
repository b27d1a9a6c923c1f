// Life is the Go version of life.js, with one job per call. Usage: life PAYLOAD_FILE CALLS.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	payload := json.RawMessage(must(os.ReadFile(os.Args[1])))
	calls := must(strconv.Atoi(os.Args[2]))
	mail := jobq.Define[json.RawMessage]("mail", "q")
	worker := jobq.NewWorker("postgresql://", jobq.Queues{"q": 10})
	jobq.Handle(worker, mail, func(context.Context, json.RawMessage, *jobq.Job) (any, error) {
		return nil, nil
	})
	go func() { log.Fatal(worker.Run(ctx)) }()

	// This mode disables prepared statements.
	db := must(pgx.Connect(ctx, "default_query_exec_mode=exec"))
	for call := 0; call < calls; call++ {
		must(mail.Enqueue(ctx, db, payload))
		for left := int64(1); left > 0; {
			time.Sleep(50 * time.Millisecond)
			left = must(db.Exec(ctx, "SELECT FROM jobq_internal.job LIMIT 1")).RowsAffected()
		}
	}
}
