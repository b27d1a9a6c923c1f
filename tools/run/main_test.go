// Shared test fixtures. The tests re-execute the test binary as jobq-run, using a temporary
// database on the server selected by the PG* variables. Each test gets a queue named after it.

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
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

func TestMain(m *testing.M) {
	if os.Getenv("JOBQ_RUN_AS_MAIN") != "" {
		for name, setting := range map[string]*time.Duration{
			"JOBQ_RUN_SIGNAL_LAG": &stopSignalGrace, "JOBQ_RUN_LINGERING": &orphanGrace, "JOBQ_RUN_KILL_AFTER": &killGrace,
		} {
			if value, err := time.ParseDuration(os.Getenv(name)); err == nil {
				*setting = value
			}
		}
		main()
		return
	}
	os.Unsetenv("DATABASE_URL")
	os.Unsetenv(secretEnvVar)
	name := fmt.Sprint("jobq_run_", os.Getpid())
	admin := must(pgx.Connect(ctx, "dbname=postgres"))
	must(admin.Exec(ctx, "CREATE DATABASE "+name+" TEMPLATE template0 ENCODING 'UTF8'"))
	defer func() { _, _ = admin.Exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)") }()
	os.Setenv("PGDATABASE", name)
	pool = must(pgxpool.New(ctx, ""))
	must(pool.Exec(ctx, "CREATE EXTENSION jobq"))
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func query(sql string, args ...any) (text string) {
	must(0, pool.QueryRow(ctx, "SELECT coalesce(("+sql+")::text, '')", args...).Scan(&text))
	return text
}

// fixture holds a test's queue, and the working directory and environment for its workers.
type fixture struct {
	*testing.T
	queue, dir string
	env        []string
}

// setUp creates a fixture whose queue has a one-hour backoff, so failed jobs stay delayed. Any
// settings must start with a comma.
func setUp(t *testing.T, settings string) *fixture {
	t.Parallel()
	f := &fixture{T: t, queue: strings.ReplaceAll(t.Name(), "/", "_"), dir: t.TempDir()}
	query("jobq.create_queue($1, backoff => 'fixed', backoff_base => '1 hour'"+settings+")", f.queue)
	return f
}

// enqueue adds a job and returns its ID. Any options must start with a comma, and can refer to args
// as $3, $4 and so on.
func (f *fixture) enqueue(payload, options string, args ...any) string {
	return query("jobq.enqueue($1, $2::text::jsonb"+options+")", append([]any{f.queue, payload}, args...)...)
}

func outcome(id string) string {
	return query("SELECT concat_ws(' ', state, attempt, result, last_error) FROM jobq.job($1::text::bigint)", id)
}

func (f *fixture) equal(what string, got, want any) {
	f.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.Errorf("%s: got %.300v, want %.300v", what, got, want)
	}
}

// await polls until the text contains want.
func (f *fixture) await(want string, text func() string) {
	f.Helper()
	for end := time.Now().Add(time.Minute); !strings.Contains(text(), want); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			f.Fatalf("timed out: got %.500q, want it to contain %.500q", text(), want)
		}
	}
}

func (f *fixture) awaitOutcome(id, want string) {
	f.Helper()
	f.await(want, func() string { return outcome(id) })
}

func (f *fixture) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(f.dir, name))
	return string(text)
}

func (f *fixture) awaitFile(name, want string) {
	f.Helper()
	f.await(want, func() string { return f.read(name) })
}

// write creates an executable file. It uses a subprocess, because a child forked by a parallel test
// could otherwise inherit the open descriptor and make executing the file fail with ETXTBSY.
func (f *fixture) write(name, text string) {
	command := exec.Command("sh", "-c", `printf %s "$1" >new && chmod +x new && mv new "$0"`, name, text)
	command.Dir = f.dir
	must(command.Output())
}

func (f *fixture) command(args ...string) *exec.Cmd {
	command := exec.Command(must(os.Executable()), args...)
	command.Dir, command.Env = f.dir, append(append(os.Environ(), "JOBQ_RUN_AS_MAIN=1"), f.env...)
	return command
}

// start starts a worker on the test's queue, with stderr redirected to the file "log".
func (f *fixture) start(args ...string) *exec.Cmd {
	return f.launch(f.command(append([]string{f.queue}, args...)...))
}

// launch is like start, but takes a command that the test has already built.
func (f *fixture) launch(worker *exec.Cmd) *exec.Cmd {
	log := must(os.Create(filepath.Join(f.dir, "log")))
	defer log.Close()
	worker.Stderr = log
	must(0, worker.Start())
	f.Cleanup(func() {
		_, _ = worker.Process.Kill(), worker.Wait()
		if f.Failed() {
			f.Logf("worker log:\n%.5000s", f.read("log"))
		}
	})
	return worker
}

func (f *fixture) stop(worker *exec.Cmd) {
	f.Helper()
	must(0, worker.Process.Signal(syscall.SIGTERM))
	f.equal("worker exit error after SIGTERM", worker.Wait(), nil)
}

// drain runs a worker until the queue is empty, and checks its peak memory usage.
func (f *fixture) drain(args ...string) {
	f.Helper()
	worker := f.start(append([]string{"--until-empty"}, args...)...)
	f.equal("worker exit error", worker.Wait(), nil)
	if kB := worker.ProcessState.SysUsage().(*syscall.Rusage).Maxrss; kB > 100000 {
		f.Errorf("worker peak RSS = %d kB, want at most 100000", kB)
	}
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	f := setUp(t, "")
	f.equal("version", string(must(f.command("--version").Output())), jobq.LibraryVersion()+"\n")
	for _, c := range []struct{ env, args, want string }{
		{"", "-- true", "at least one queue"},
		{"", "q", "either --url"},
		{"", "q --url http://h -- true", "either --url"},
		{"", "q --jobs 0 -- true", "at least 1"},
		{"", "q --stop-after NaN -- true", "--stop-after must"},
		{"", "q --header A:b -- true", "require --url"},
		{"", "q --copy-output --url http://h", "requires a command"},
		{"", "q q* -- true", "overlap"},
		{"", "q --health 99999 -- true", "--health"},
		{"", "q --url http://u:hush@h:port", "valid URL"},
		{"", "q --url http://h --header hush", "must have the form"},
		{"", "q --url http://h --header A:hush\nB:c", "must have the form"},
		{"", "q --url http://h --header jobq-token:hush", "cannot set"},
		{"JOBQ_SECRET=hush", "q --url http://localhost.example", "--insecure"},
		{"JOBQ_SECRET=hush!", "q --url https://h", "base64"},
		{"JOBQ_SECRET=", "q --url https://h", "base64"},
		{"DATABASE_URL=postgres://u:hush@h:port/d", "q -- true", "malformed"},
	} {
		f.env = strings.Fields(c.env)
		output, err := f.command(strings.Split(c.args, " ")...).CombinedOutput()
		if text := string(output); err == nil || !strings.Contains(text, c.want) || strings.Contains(text, "hush") {
			t.Errorf("case %+v: got %v, %q; want a matching error that hides the secret",
				c, err, text)
		}
	}
}

func TestDocumentedExampleScriptWorks(t *testing.T) {
	f := setUp(t, "")
	blocks := exec.Command("bash", "../../test/lib/blocks.sh", "../../doc/guides/jobq-run.md", "suite=run")
	f.write("count.sh", string(must(blocks.Output())))
	id, next := f.enqueue(`"one two three"`, ""), f.enqueue("1", "")
	f.drain("--max-jobs", "1", "--poll", "--", "./count.sh")
	f.equal("outcomes", []string{outcome(id), outcome(next)}, `[completed 1 {"words": 3} ready 0]`)
	f.equal("log", query("SELECT line FROM jobq.job_log("+id+")"), `"attempt 1 of 25"`)
}

func TestBlockedStderrDoesNotStallWorker(t *testing.T) {
	f := setUp(t, "")
	query("SELECT count(jobq.enqueue($1)) FROM generate_series(1, 100)", f.queue)
	server := f.serve(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, strings.Repeat("x", 2000), 500) })
	worker := f.command(f.queue, "--url", server.URL)
	must(worker.StderrPipe())
	must(0, worker.Start())
	defer func() { _ = worker.Process.Kill() }()
	f.await("100", func() string { return query("SELECT delayed FROM jobq.queues WHERE queue = $1", f.queue) })
	f.stop(worker)
}

func TestWorkerSurvivesClosedStderrAndStopsOnSIGHUP(t *testing.T) {
	f := setUp(t, "")
	ids := []string{f.enqueue("1", ""), f.enqueue("2", "")}
	worker := f.command(f.queue, "--", "false")
	must(worker.StderrPipe()).Close()
	must(0, worker.Start())
	defer func() { _ = worker.Process.Kill() }()
	for _, id := range ids {
		f.awaitOutcome(id, "delayed 1")
	}
	if !signal.Ignored(syscall.SIGHUP) {
		must(0, worker.Process.Signal(syscall.SIGHUP))
		f.equal("worker exit error after SIGHUP", worker.Wait(), nil)
	}
}

func TestImmediateDisconnectMarksTargetUnavailable(t *testing.T) {
	e := must(newHTTPTarget("http://h", nil, false))
	e.dial = func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		return ours, theirs.Close()
	}
	if _, err := e.client.Post("http://h", "", nil); !errors.As(err, &unavailableError{}) {
		t.Errorf("Post() error = %v, want an unavailableError", err)
	}
}
