package jobq_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/getsentry/sentry-go"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"golang.org/x/sync/errgroup"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"jobq"
)

// Every Go example of the README is here or in first/main.go, word for word.
func TestReadmeExamplesAreTested(t *testing.T) {
	lines := func(text string) string {
		list := strings.Split(strings.TrimSpace(text), "\n")
		for i, line := range list {
			list[i] = strings.TrimSpace(line)
		}
		return strings.Join(list, "\n")
	}
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	readme, own := read("../README.md"), lines(read("readme_test.go"))
	blocks := strings.Split(readme, "```go")
	for _, block := range blocks[1:] {
		info, code, _ := strings.Cut(block, "\n")
		code, _, _ = strings.Cut(code, "```")
		if file := strings.TrimSpace(info); file != "" {
			equal(t, file, code, read(file))
		} else if !strings.Contains(own, lines(code)) {
			t.Errorf("readme_test.go does not have this example:\n%s", code)
		}
	}
	if len(blocks) < 15 {
		t.Errorf("only %d examples", len(blocks))
	}
}

// The ten lines that come first in the README.
func TestReadmeFirstJob(t *testing.T) {
	queues(t, "mail")
	program := t.TempDir() + "/first"
	build := exec.Command("go", "build", "-o", program, "./first")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var out strings.Builder
	first := exec.Command(program)
	first.Stdout, first.Stderr = &out, os.Stderr
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	untilValue(t, "completed", "SELECT state FROM jobq.jobs WHERE queue = 'mail'")
	_ = first.Process.Signal(syscall.SIGTERM)
	if err := first.Wait(); err != nil {
		t.Error(err)
	}
	equal(t, "output", out.String(), "send a mail to ada@example.org\n")
}

type Mail struct{ To string }

type Order struct{ Account, Amount int }

var (
	SendMail = jobq.Define[Mail]("send_mail", "mail")
	Report   = jobq.Define[string]("report", "reports")
	Charge   = jobq.Define[Order]("charge", "billing")
	Ship     = jobq.Define[int]("ship", "orders")
)

func TestReadmeAddJobs(t *testing.T) {
	queues(t, "mail", "reports")
	run(t, "DROP TABLE IF EXISTS customer", "CREATE TABLE customer (name text)")
	func() {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "INSERT INTO customer VALUES ($1)", "ada"); err != nil {
				return err
			}
			_, err := SendMail.Enqueue(ctx, tx, Mail{To: "ada@example.org"}, jobq.Delay(time.Hour))
			return err
		})
		equal(t, "error", err, nil)
	}()
	db := pool
	func() {
		id, err := SendMail.Enqueue(ctx, db, Mail{To: "bob@example.org"},
			jobq.Priority(10),             // smaller numbers start first
			jobq.MaxAttempts(5),           // then the job is a dead letter
			jobq.Timeout(10*time.Minute),  // for each attempt
			jobq.UniqueKey("welcome bob"), // only one such job at a time
			jobq.GroupKey("bob"),          // jobs of bob run one after the other, in order
			jobq.ExpiresIn(24*time.Hour),  // it is worth nothing tomorrow
			jobq.Headers(map[string]any{"tenant": 7}),
		)
		equal(t, "job", []any{id > 0, err}, "[true <nil>]")
	}()
	func() {
		ids, err := SendMail.EnqueueMany(ctx, db, []Mail{{To: "ada@example.org"}, {To: "bob@example.org"}})
		equal(t, "jobs", []any{len(ids), err}, "[2 <nil>]")
	}()
	mails := []Mail{{To: "cy@example.org"}}
	func() {
		batch, err := Report.OpenBatch(ctx, db, "all mails are sent")
		if err == nil {
			_, err = SendMail.EnqueueMany(ctx, db, mails, jobq.Batch(batch))
		}
		if err == nil {
			_, err = jobq.CloseBatch(ctx, db, batch)
		}
		equal(t, "error", err, nil)
	}()
	func() {
		err := Report.Schedule(ctx, db, "30 2 * * mon-fri", "nightly", jobq.Timezone("Europe/Berlin"))
		equal(t, "error", err, nil)
	}()
	run(t, "SELECT jobq.unschedule('report')")
}

var (
	errBusy          = errors.New("busy")
	errNoSuchAddress = errors.New("no such address")
)

func send(_ context.Context, m Mail) error {
	return map[string]error{"busy": errBusy, "nobody": errNoSuchAddress, "offline": errors.New("offline")}[m.To]
}

func TestReadmeRunJobs(t *testing.T) {
	queues(t, "mail", "reports")
	url := ""
	worker := jobq.NewWorker(url, jobq.Queues{"mail": 50, "reports": 4})
	jobq.Handle(worker, SendMail, func(ctx context.Context, m Mail, job *jobq.Job) (any, error) {
		switch err := send(ctx, m); {
		case errors.Is(err, errBusy):
			return nil, jobq.Snooze(5*time.Minute, "busy") // later, without counting this attempt
		case errors.Is(err, errNoSuchAddress):
			return nil, jobq.Discard("no such address") // never again: it is a dead letter
		case err != nil:
			return nil, jobq.RetryIn(time.Minute, err) // instead of the pause that the queue gives
		}
		return map[string]any{"sent": m.To, "attempt": job.Attempt}, nil
	})
	jobq.Handle(worker, Report, func(ctx context.Context, _ string, job *jobq.Job) (any, error) {
		pages, print := []string{"a", "b"}, func(string) {}
		for i, page := range pages {
			print(page)
			job.Progress(map[string]int{"page": i + 1, "of": len(pages)})
		}
		return nil, nil
	})
	start(t, worker)
	for to, want := range map[string]string{"busy": "delayed 0", "nobody": "dead 1 no such address", "offline": "delayed 1 offline",
		"ada": `completed 1 {"sent": "ada", "attempt": 1}`} {
		_, _ = SendMail.Enqueue(ctx, pool, Mail{to})
		untilValue(t, want, state, "mail")
	}
	_, _ = Report.Enqueue(ctx, pool, "")
	untilValue(t, `{"of": 2, "page": 2}`, "SELECT progress::text FROM jobq.jobs WHERE queue = 'reports' AND state = 'completed'")
}

var SyncContact = jobq.Define[string]("sync_contact", "mail").
	WithBackoff(func(attempt int, err error) (time.Duration, bool) {
		return time.Duration(attempt) * 10 * time.Minute, errors.Is(err, errBusy)
	})

func TestReadmeBackoff(t *testing.T) {
	queues(t, "mail")
	w := worker(t, jobq.Queues{"mail": 1})
	jobq.Handle(w, SyncContact, func(context.Context, string, *jobq.Job) (any, error) {
		return nil, errBusy
	})
	start(t, w)
	id, err := SyncContact.Enqueue(ctx, pool, "ada")
	equal(t, "error", err, nil)
	const waits = "SELECT (run_at - now() BETWEEN '8 min' AND '11 min')::text FROM jobq.job($1)"
	untilValue(t, "true", waits, id)
}

func serve(server *http.Server, worker *jobq.Worker) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return worker.Run(ctx) })
	group.Go(func() error {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		limit, cancel := context.WithTimeout(context.Background(), 25*time.Second)
		defer cancel()
		return server.Shutdown(limit)
	})
	return group.Wait()
}

func TestReadmeServer(t *testing.T) {
	queues(t, "mail")
	worker := worker(t, jobq.Queues{"mail": 1})
	jobq.Handle(worker, SendMail, func(ctx context.Context, _ Mail, _ *jobq.Job) (any, error) {
		_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
		for !worker.Health().Stopping {
			time.Sleep(time.Millisecond)
		}
		worker.Stop()
		_, err := pool.Exec(ctx, "SELECT pg_sleep(0.1)")
		return nil, err
	})
	_, _ = SendMail.Enqueue(ctx, pool, Mail{"ada"})
	equal(t, "error", serve(&http.Server{Addr: "127.0.0.1:0"}, worker), nil)
	equal(t, "job", value(t, state, "mail"), "completed 1")
}

func TestReadmeSubscribe(t *testing.T) {
	queues(t, "mail")
	run(t, "SELECT jobq.alter_queue('mail', events => '{all}')")
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sub, err := jobq.Subscribe(ctx, pool, "mail", "completed", "dead")
	id, _ := SendMail.Enqueue(ctx, pool, Mail{"ada"}, jobq.MaxAttempts(1))
	run(t, "SELECT jobq.fail(job_id, token, 'no paper') FROM jobq.dequeue('mail')")
	show := func(values ...any) {
		equal(t, "event", values, []any{id, "dead", "no paper"})
		cancel()
	}
	for err == nil {
		var event jobq.Event
		if event, err = sub.Next(ctx); err == nil {
			show(event.JobID, event.Event, event.Error)
		}
	}
	equal(t, "error", err, context.Canceled)
}

func TestReadmeTransactions(t *testing.T) {
	queues(t, "billing")
	run(t, "DROP TABLE IF EXISTS account", "CREATE TABLE account (id int, balance int)", "INSERT INTO account VALUES (7, 100)")
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: stdlib.OpenDBFromPool(pool)}), &gorm.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for i, handle := range []func(*jobq.Worker){
		func(worker *jobq.Worker) {
			jobq.HandleTx(worker, Charge, pool, func(ctx context.Context, o Order, job *jobq.Job, tx pgx.Tx) (any, error) {
				_, err := tx.Exec(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", o.Amount, o.Account)
				return nil, err
			})
		},
		func(worker *jobq.Worker) {
			jobq.HandleIn(worker, Charge, func(ctx context.Context, run func(*gorm.DB, jobq.DB) error) error {
				return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
					return run(tx, jobq.SQL(tx.Statement.ConnPool))
				})
			}, func(ctx context.Context, o Order, job *jobq.Job, tx *gorm.DB) (any, error) {
				return nil, tx.Exec("UPDATE account SET balance = balance - ? WHERE id = ?", o.Amount, o.Account).Error
			})
		},
		func(worker *jobq.Worker) {
			db := stdlib.OpenDBFromPool(pool)
			jobq.HandleSQL(worker, Charge, db, func(ctx context.Context, o Order, job *jobq.Job, tx *sql.Tx) (any, error) {
				_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", o.Amount, o.Account)
				return nil, err
			})
		},
	} {
		w := worker(t, jobq.Queues{"billing": 1})
		handle(w)
		stop := start(t, w)
		_, _ = Charge.Enqueue(ctx, pool, Order{7, 30})
		untilValue(t, fmt.Sprint(i+1), "SELECT count(*) FROM jobq.jobs WHERE queue = 'billing' AND state = 'completed'")
		equal(t, "balance", value(t, "SELECT balance FROM account"), 70-30*i)
		stop()
	}
}

func TestReadmeLongJobs(t *testing.T) {
	queues(t, "orders")
	reserve := func(_ context.Context, order int) (string, error) { return fmt.Sprint("order ", order), nil }
	worker := worker(t, jobq.Queues{"orders": 1})
	jobq.Handle(worker, Ship, func(ctx context.Context, order int, job *jobq.Job) (any, error) {
		receipt, err := jobq.Step(ctx, job, "reserve", func(ctx context.Context) (string, error) {
			return reserve(ctx, order)
		})
		if err != nil {
			return nil, err
		}
		var payment struct{ Euro int }
		paid, err := job.Suspend(ctx, "paid", 3*24*time.Hour, &payment)
		if err != nil {
			return nil, err
		}
		if !paid {
			return "cancelled: no payment in three days", nil
		}
		return fmt.Sprintf("%s was paid with %d euro", receipt, payment.Euro), nil
	})
	func() {
		result, err := jobq.Perform(ctx, worker, Ship, 7, jobq.Signals{"paid": map[string]int{"euro": 30}})
		equal(t, "Perform", []any{string(result), err}, `["order 7 was paid with 30 euro" <nil>]`)
		result, err = jobq.Perform(ctx, worker, Ship, 7, jobq.Signals{"paid": nil})
		equal(t, "Perform without a payment", []any{string(result), err}, `["cancelled: no payment in three days" <nil>]`)
		_, err = jobq.Perform(ctx, worker, Ship, 7)
		equal(t, "Perform without signals", errors.Is(err, jobq.ErrSuspended), true)
	}()
	start(t, worker)
	db := pool
	jobID, _ := Ship.Enqueue(ctx, db, 7)
	untilValue(t, "suspended 0", state, "orders")
	func() {
		status, err := jobq.Signal(ctx, db, jobID, "paid", map[string]int{"euro": 30})
		equal(t, "signal", []any{status, err}, "[woken <nil>]")
	}()
	untilValue(t, `completed 1 "order 7 was paid with 30 euro"`, state, "orders")
}

func TestReadmeCostsAndLog(t *testing.T) {
	queues(t, "mail")
	worker := worker(t, jobq.Queues{"mail": 1})
	Complete := jobq.Define[string]("complete", "mail").WithCost(func(prompt string) int { return len(prompt)/4 + 500 })
	jobq.Handle(worker, Complete, func(ctx context.Context, prompt string, job *jobq.Job) (any, error) {
		if prompt == "too many requests" {
			return nil, jobq.CoolDownQueue(30 * time.Second)
		}
		for _, word := range []string{"Air", "scatters", "light"} {
			job.Log(word)
		}
		return nil, job.SetCost(230)
	})
	jobID, _ := Complete.Enqueue(ctx, pool, "Why is the sky blue?")
	equal(t, "estimate", value(t, "SELECT cost FROM jobq.jobs WHERE queue = 'mail'"), 505)
	start(t, worker)
	response, lastEventID := &strings.Builder{}, int64(2)
	err := jobq.Follow(ctx, pool, jobID, lastEventID, func(line jobq.LogLine) error {
		_, err := fmt.Fprintf(response, "id: %d\ndata: %s\n\n", line.LineNo, line.Line)
		return err
	})
	equal(t, "error", err, nil)
	equal(t, "events", response.String(), "id: 3\ndata: \"light\"\n\n")
	equal(t, "cost", value(t, "SELECT cost FROM jobq.jobs WHERE queue = 'mail'"), 230)
	_, _ = Complete.Enqueue(ctx, pool, "too many requests")
	untilValue(t, "true", "SELECT (cool_down_ends_at > now())::text FROM jobq.queues WHERE queue = 'mail'")
	run(t, "SELECT jobq.cool_down('mail', '0')")
}

func TestReadmeChunks(t *testing.T) {
	queues(t, "mail")
	Index := jobq.Define[string]("index", "mail")
	worker := worker(t, jobq.Queues{"mail": 1})
	jobq.HandleMany(worker, Index, 500, 200*time.Millisecond,
		func(ctx context.Context, texts []string, jobs []*jobq.Job) ([]any, error) {
			outcomes := make([]any, len(texts))
			for i, text := range texts {
				if outcomes[i] = len(text); text == "" {
					outcomes[i] = jobq.Discard("empty")
				}
			}
			return outcomes, nil
		})
	result, err := jobq.Perform(ctx, worker, Index, "milk")
	equal(t, "Perform", []any{string(result), err}, "[4 <nil>]")
	start(t, worker)
	_, _ = Index.EnqueueMany(ctx, pool, []string{"tea", ""})
	untilValue(t, "3 dead", `SELECT string_agg(coalesce(result::text, state), ' ' ORDER BY job_id)
		FROM jobq.jobs WHERE queue = 'mail'`)
}

var SendInOrder = jobq.Define[Mail]("send_in_order", "mail", jobq.Timeout(time.Minute)).
	WithGroupKey(func(m Mail) string { return m.To })

func TestReadmeClient(t *testing.T) {
	queues(t, "mail")
	db := pool
	_, _ = SendInOrder.Enqueue(ctx, db, Mail{"bob"}, jobq.UniqueKey("welcome bob"), jobq.Delay(time.Hour))
	created, err := jobq.CreateQueue(ctx, db, "reports", jobq.BackoffCap(5*time.Minute))
	err = jobq.PauseQueue(ctx, db, "reports", "the printer is broken")
	err = jobq.ResumeQueue(ctx, db, "reports")
	id, err := jobq.FindJob(ctx, db, "mail", "welcome bob") // by its unique key, or ErrNotFound
	job, err := jobq.GetJob(ctx, db, id)
	counts, err := jobq.CountJobs(ctx, db, "mail") // Ready, Active, Dead and so on
	retried, err := jobq.Retry(ctx, db, id)        // a dead letter or a delayed job becomes ready
	status, err := jobq.Cancel(ctx, db, id)
	job, err = jobq.WaitJob(ctx, db, id) // when it has ended, or when ctx ends
	equal(t, "answers", []any{counts.Delayed, retried, status, job.State, job.GroupKey, err}, "[1 true cancelled cancelled bob <nil>]")
	t.Log("another test may have created the queue:", !created)
}

func printDeadJobs(db jobq.DB) error {
	for job, err := range jobq.ListJobs(ctx, db, "mail", jobq.JobFilter{State: "dead"}) {
		if err != nil {
			return err
		}
		fmt.Println(job.ID, job.LastError)
	}
	return nil
}

func TestReadmeManageQueues(t *testing.T) {
	queues(t, "mail")
	db := pool
	run(t, "SELECT jobq.alter_queue('mail', rate_limit => 5), jobq.enqueue('mail')",
		"SELECT jobq.fail(job_id, token, 'bounced', retry => false) FROM jobq.dequeue('mail')")
	equal(t, "error", printDeadJobs(db), nil)
	info, err := jobq.GetQueue(ctx, db, "mail") // info.Dead, info.Paused, info.RateLimit and so on
	retried, err := jobq.RetryDeadJobs(ctx, db, "mail", jobq.Limit(100))
	purged, err := jobq.PurgeQueue(ctx, db, "mail", jobq.States("ready", "delayed"))
	_, err = jobq.CreateQueue(ctx, db, "mail", jobq.Reset("rate_limit")) // removes the limit
	equal(t, "answers", []any{info.RateLimit, retried, purged, err}, "[5 1 1 <nil>]")
	equal(t, "limit", value(t, "SELECT rate_limit FROM jobq.queues WHERE queue = 'mail'"), "<nil>")
}

func reportToSentry(ctx context.Context, job *jobq.Job, next jobq.Next) error {
	hub := sentry.CurrentHub().Clone()
	hub.Scope().SetTags(map[string]string{"job": job.Name, "queue": job.Queue})
	err := next(sentry.SetHubOnContext(ctx, hub))
	if err != nil {
		hub.CaptureException(err)
	}
	return err
}

// recorder is a transport of Sentry that sends nothing.
type recorder struct{ events chan *sentry.Event }

func (recorder) Configure(sentry.ClientOptions)        {}
func (recorder) Flush(time.Duration) bool              { return true }
func (recorder) FlushWithContext(context.Context) bool { return true }
func (recorder) Close()                                {}
func (r recorder) SendEvent(event *sentry.Event)       { r.events <- event }

func TestReadmeMiddleware(t *testing.T) {
	queues(t, "mail")
	sent := recorder{make(chan *sentry.Event, 10)}
	equal(t, "error", sentry.Init(sentry.ClientOptions{Dsn: "http://key@127.0.0.1/1", Transport: sent}), nil)
	worker := jobq.NewWorker("", jobq.Queues{"mail": 1}, jobq.UntilEmpty(), jobq.AroundJob(reportToSentry))
	jobq.Handle(worker, SendMail, func(_ context.Context, m Mail, _ *jobq.Job) (any, error) {
		if m.To == "busy" {
			return nil, jobq.Snooze(time.Hour)
		}
		panic("no paper")
	})
	_, _ = SendMail.EnqueueMany(ctx, pool, []Mail{{"busy"}, {"ada"}}, jobq.MaxAttempts(1))
	equal(t, "error", worker.Run(ctx), nil)
	if len(sent.events) != 1 {
		t.Fatalf("%d events", len(sent.events))
	}
	event := <-sent.events
	equal(t, "event", []any{event.Tags["job"], event.Exception[0].Value[:15]}, "[send_mail panic: no paper]")
}

func injectSpan(ctx context.Context, jobs []*jobq.NewJob, next jobq.Next) error {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	for _, job := range jobs {
		if parent := carrier["traceparent"]; parent != "" && !job.Scheduled {
			job.Headers["traceparent"] = parent
		}
	}
	return next(ctx)
}

func startSpan(ctx context.Context, job *jobq.Job, next jobq.Next) error {
	var parent string
	job.Header("traceparent", &parent)
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": parent})
	ctx, span := otel.Tracer("jobq").Start(ctx, job.Name)
	defer span.End()
	err := next(ctx)
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
	return err
}

var TracedMail = jobq.Define[Mail]("traced_mail", "mail").
	WithAroundEnqueue(injectSpan).WithAroundJob(startSpan)

func TestReadmeTracingAndHealth(t *testing.T) {
	queues(t, "mail")
	spans := tracetest.NewInMemoryExporter()
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithSyncer(spans)))
	worker := worker(t, jobq.Queues{"mail": 1})
	jobq.Handle(worker, TracedMail, func(context.Context, Mail, *jobq.Job) (any, error) { return nil, errBusy })
	start(t, worker)
	outer, span := otel.Tracer("test").Start(ctx, "request")
	_, err := TracedMail.EnqueueMany(outer, pool, []Mail{{"ada"}, {"bob"}})
	equal(t, "error", err, nil)
	equal(t, "error", TracedMail.Schedule(outer, pool, "0 0 29 2 *", Mail{"cy"}), nil)
	equal(t, "a schedule has no span", value(t, "SELECT s::text ~ 'traceparent' FROM jobq.schedules s"), false)
	run(t, "SELECT jobq.unschedule('traced_mail')")
	span.End()
	until(t, "three spans", func() bool { return len(spans.GetSpans()) == 3 })
	for _, s := range spans.GetSpans() {
		equal(t, "trace", s.SpanContext.TraceID(), span.SpanContext().TraceID())
	}
	http.Handle("/health", worker)
	answer := httptest.NewRecorder()
	http.DefaultServeMux.ServeHTTP(answer, httptest.NewRequest("GET", "/health", nil))
	equal(t, "status", answer.Code, 200)
	if body := answer.Body.String(); !strings.Contains(body, `"connected":true`) {
		t.Error(body)
	}
}

func TestReadmeTests(t *testing.T) {
	queues(t, "mail")
	worker := worker(t, jobq.Queues{"mail": 5})
	jobq.Handle(worker, SendMail, func(ctx context.Context, m Mail, job *jobq.Job) (any, error) {
		if m.To == "again" {
			_, err := SendMail.Enqueue(ctx, pool, Mail{"later"}, jobq.Delay(24*time.Hour))
			return nil, err
		}
		return m.To, nil
	})
	equal(t, "error", pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, _ = SendMail.Enqueue(ctx, tx, Mail{To: "ada@example.org"})
		mails, err := SendMail.Enqueued(ctx, tx) // [{ada@example.org}]
		equal(t, "mails", []any{mails, err}, "[[{ada@example.org}] <nil>]")
		return errRollback
	}), errRollback)
	func() {
		result, err := jobq.Perform(ctx, worker, SendMail, Mail{To: "ada@example.org"})
		equal(t, "Perform", []any{string(result), err}, `["ada@example.org" <nil>]`)
	}()
	_, _ = SendMail.Enqueue(ctx, pool, Mail{"again"}, jobq.Delay(12*time.Hour))
	_, _ = SendMail.Enqueue(ctx, pool, Mail{"too late"}, jobq.Delay(72*time.Hour))
	func() {
		err := worker.RunAll(ctx, 2*24*time.Hour)
		equal(t, "error", err, nil)
	}()
	equal(t, "jobs", value(t, "SELECT string_agg(payload ->> 'To' || ' ' || state, ', ' ORDER BY job_id) FROM jobq.jobs WHERE queue = 'mail'"),
		"again completed, too late delayed, later completed")
	run(t, "SELECT jobq.test_clock('0')")
}
