// Shared test fixtures: a database on the server named by the PG variables, queues and workers.
// Tests that need an ORM live in the separate module test/, which symlinks this file.

//lint:file-ignore U1000 the module test/ uses only some of these helpers

package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

var (
	ctx  = context.Background()
	pool *pgxpool.Pool
)

type mail struct {
	To string `json:"to"`
}

var errRollback = errors.New("rollback")

// state is a query that summarizes the most recent job in a queue.
const state = `SELECT concat_ws(' ', state, attempt, result, last_error) FROM jobq.jobs WHERE queue = $1 ORDER BY job_id DESC LIMIT 1`

func TestMain(m *testing.M) {
	if err := inNewDatabase(func() { m.Run() }); err != nil {
		fmt.Fprintln(os.Stderr, "The tests need superuser access to a server that preloads jobq:",
			"set PGHOST, PGPORT and PGUSER.", err)
		os.Exit(1)
	}
}

// inNewDatabase creates a temporary database with jobq, points PGDATABASE at it and runs the tests.
func inNewDatabase(tests func()) error {
	if os.Getenv("PGDATABASE") == "" {
		os.Setenv("PGDATABASE", "postgres")
	}
	admin, err := pgx.Connect(ctx, "")
	if err != nil {
		return err
	}
	defer admin.Close(ctx)
	name := fmt.Sprint("jobq_go_", os.Getpid())
	drop := "DROP DATABASE IF EXISTS " + name + " WITH (FORCE)"
	defer func() { _, _ = admin.Exec(ctx, drop) }()
	for _, statement := range []string{
		drop,
		"CREATE DATABASE " + name + " TEMPLATE template0 ENCODING 'UTF8'",
		"ALTER DATABASE " + name + " SET jobq.test = on",
	} {
		if _, err := admin.Exec(ctx, statement); err != nil {
			return err
		}
	}
	os.Setenv("PGDATABASE", name)
	if pool, err = pgxpool.New(ctx, ""); err != nil {
		return err
	}
	// This only speeds up verify(), so it's fine that the module test/ doesn't find the file.
	cachedVerify, _ := os.ReadFile("../../sql/include/cached_verify.sql")
	if _, err := pool.Exec(ctx, "CREATE EXTENSION jobq;"+string(cachedVerify)); err != nil {
		return err
	}
	tests()
	return nil
}

// run executes SQL statements, and fails the test on the first error.
func run(t *testing.T, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := pool.Exec(ctx, s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// value runs a query and returns its single value as a string, or "<nil>" if there is none.
func value(t *testing.T, query string, args ...any) (text string) {
	t.Helper()
	var v any
	if err := pool.QueryRow(ctx, query, args...).Scan(&v); err != nil && err != pgx.ErrNoRows {
		t.Fatalf("%s: %v", query, err)
	}
	return fmt.Sprint(v)
}

// equal fails the test unless got and want have the same string representation.
func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// until polls until holds returns true, and fails the test after a minute.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// untilValue polls until the query returns want.
func untilValue(t *testing.T, want, query string, args ...any) {
	t.Helper()
	until(t, query+" = "+want, func() bool { return value(t, query, args...) == want })
}

// queue creates a queue named after the test. Any settings must start with a comma.
func queue(t *testing.T, settings string) string {
	t.Helper()
	name := t.Name()
	run(t, fmt.Sprintf("SELECT jobq.create_queue('%s' %s)", name, settings))
	t.Cleanup(func() {
		verifyTables(t)
		if !t.Failed() {
			run(t, "SELECT jobq.drop_queue('"+name+"', force => true)")
		}
	})
	return name
}

// queues creates the named queues, and drops them when the test finishes.
func queues(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		run(t, "SELECT jobq.create_queue('"+name+"', backoff => 'fixed', backoff_base => '1 hour', keep_completed => '30 days')")
	}
	t.Cleanup(func() {
		verifyTables(t)
		for _, name := range names {
			run(t, "SELECT jobq.drop_queue('"+name+"', force => true)")
		}
	})
}

// verifyTables fails the test if jobq.verify() finds an inconsistency.
func verifyTables(t *testing.T) {
	t.Helper()
	equal(t, "verify()", value(t, "SELECT string_agg(v::text, E'\\n') FROM jobq.verify() v"), "<nil>")
}

// testLogger records a worker's log messages.
type testLogger struct {
	sync.Mutex
	text string
}

// newTestLogger returns a logger whose output is printed if the test fails.
func newTestLogger(t *testing.T) *testLogger {
	log := &testLogger{}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(log.text)
		}
	})
	return log
}

func (j *testLogger) Info(message string, args ...any) {
	j.Lock()
	defer j.Unlock()
	j.text += fmt.Sprintln(time.Now().Format("05.000"), message, args)
}

func (j *testLogger) Warn(message string, args ...any)  { j.Info(message, args...) }
func (j *testLogger) Error(message string, args ...any) { j.Info(message, args...) }

func (j *testLogger) has(text string) bool {
	j.Lock()
	defer j.Unlock()
	return strings.Contains(j.text, text)
}

// start runs a worker in the background until stop is called or the test finishes.
func start(t *testing.T, w *jobq.Worker) (stop func()) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	var once sync.Once
	stop = func() {
		once.Do(func() {
			w.Stop()
			select {
			case err := <-ended:
				if err != nil {
					t.Errorf("Run() = %v, want nil", err)
				}
			case <-time.After(40 * time.Second):
				t.Error("Run did not return within 40 seconds of Stop")
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

// worker creates a worker whose log is printed if the test fails.
func worker(t *testing.T, queues jobq.Queues, options ...jobq.WorkerOption) *jobq.Worker {
	return jobq.NewWorker("", queues, append([]jobq.WorkerOption{jobq.Log(newTestLogger(t))}, options...)...)
}
