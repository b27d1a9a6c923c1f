// Shared test fixtures: a database on the server named by the PG variables, queues and workers.
// Tests that need an ORM live in the separate module test/, which symlinks this file.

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

// state is what the server says about the latest job of a queue.
const state = `SELECT concat_ws(' ', state, attempt, result, last_error) FROM jobq.jobs WHERE queue = $1 ORDER BY job_id DESC LIMIT 1`

func TestMain(m *testing.M) {
	if err := inNewDatabase(func() { m.Run() }); err != nil {
		fmt.Fprintln(os.Stderr, "The tests need a server that preloads jobq, and a superuser:",
			"set PGHOST, PGPORT and PGUSER.", err)
		os.Exit(1)
	}
}

// inNewDatabase runs the tests while PGDATABASE names a new database with jobq.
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
	if _, err := pool.Exec(ctx, "CREATE EXTENSION jobq"); err != nil {
		return err
	}
	tests()
	return nil
}

// run executes statements.
func run(t *testing.T, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := pool.Exec(ctx, s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// value returns the text of the only value of a query.
func value(t *testing.T, query string, args ...any) (text string) {
	t.Helper()
	var v any
	if err := pool.QueryRow(ctx, query, args...).Scan(&v); err != nil && err != pgx.ErrNoRows {
		t.Fatalf("%s: %v", query, err)
	}
	return fmt.Sprint(v)
}

// equal fails the test if the two differ.
func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// until polls until the condition holds.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s: not within a minute", what)
		}
	}
}

// untilValue polls until the query has this answer.
func untilValue(t *testing.T, want, query string, args ...any) {
	t.Helper()
	until(t, query+" = "+want, func() bool { return value(t, query, args...) == want })
}

// queue makes the queue of a test, which has the test's name.
func queue(t *testing.T, settings string) string {
	t.Helper()
	name := t.Name()
	run(t, fmt.Sprintf("SELECT jobq.create_queue('%s' %s)", name, settings))
	t.Cleanup(func() {
		sound(t)
		if !t.Failed() {
			run(t, "SELECT jobq.drop_queue('"+name+"', force => true)")
		}
	})
	return name
}

// queues makes queues with these names for one test.
func queues(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		run(t, "SELECT jobq.create_queue('"+name+"', backoff => 'fixed', backoff_base => '1 hour', keep_completed => '30 days')")
	}
	t.Cleanup(func() {
		sound(t)
		for _, name := range names {
			run(t, "SELECT jobq.drop_queue('"+name+"', force => true)")
		}
	})
}

// sound fails the test if the tables of jobq do not fit together.
func sound(t *testing.T) {
	t.Helper()
	equal(t, "verify()", value(t, "SELECT string_agg(v::text, E'\\n') FROM jobq.verify() v"), "<nil>")
}

// journal keeps what a worker logs.
type journal struct {
	sync.Mutex
	text string
}

// logged returns a journal that is shown if the test fails.
func logged(t *testing.T) *journal {
	log := &journal{}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(log.text)
		}
	})
	return log
}

func (j *journal) Info(message string, args ...any) {
	j.Lock()
	defer j.Unlock()
	j.text += fmt.Sprintln(time.Now().Format("05.000"), message, args)
}

func (j *journal) Warn(message string, args ...any)  { j.Info(message, args...) }
func (j *journal) Error(message string, args ...any) { j.Info(message, args...) }

func (j *journal) has(text string) bool {
	j.Lock()
	defer j.Unlock()
	return strings.Contains(j.text, text)
}

// start runs a worker until the function that it returns is called, or until the test ends.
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
					t.Errorf("Run: %v", err)
				}
			case <-time.After(40 * time.Second):
				t.Error("Run does not end")
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

// worker makes a worker whose log is shown if the test fails.
func worker(t *testing.T, queues jobq.Queues, options ...jobq.WorkerOption) *jobq.Worker {
	return jobq.NewWorker("", queues, append([]jobq.WorkerOption{jobq.Log(logged(t))}, options...)...)
}
