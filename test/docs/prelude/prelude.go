// Package page predefines variables and helpers for the manual's Go examples. The runner copies
// everything below the imports into each page's package.
package page

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"

	// Some examples import these. Listing them here keeps them in go.mod.
	_ "github.com/getsentry/sentry-go"
	_ "go.opentelemetry.io/otel/sdk/trace"
	_ "golang.org/x/sync/errgroup"
	_ "gorm.io/driver/postgres"
)

//lint:file-ignore U1000 the pages use these names

var (
	ctx    = context.Background()
	url    = os.Getenv("DATABASE_URL")
	db     *pgxpool.Pool
	worker *jobq.Worker
)

func connect() (err error) {
	worker = jobq.NewWorker(url, jobq.Queues{"*": 10})
	db, err = pgxpool.New(ctx, url)
	return err
}

func check(err error, what string) {
	if err != nil {
		log.Fatalf("%s: %v", what, err)
	}
}

// expect polls until the query returns want. Multiple rows are joined with commas.
func expect(query string, want any) {
	var got string
	joined := "SELECT array_to_string(ARRAY(" + query + ")::text[], ',')"
	for range 1200 {
		check(db.QueryRow(ctx, joined).Scan(&got), query)
		if got == fmt.Sprint(want) {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	log.Fatalf("%s: got %q, want %v", query, got, want)
}
