package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

// check and must keep the examples short. An application would handle the error.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// This example enqueues a job in the application's transaction, and runs it in a worker. Here, pool
// is a *pgxpool.Pool, and the PG* environment variables select the database.
func Example() {
	type Mail struct{ To string }
	sendMail := jobq.Define[Mail]("send_mail", "mail")

	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := sendMail.Enqueue(ctx, tx, Mail{To: "ada@example.org"}, jobq.Priority(10))
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	worker := jobq.NewWorker("", jobq.Queues{"mail": 50})
	jobq.Handle(worker, sendMail, func(ctx context.Context, m Mail, job *jobq.Job) (any, error) {
		fmt.Println("send a mail to", m.To)
		worker.Stop() // a real program would use RunUntilSignal instead
		return nil, nil
	})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: send a mail to ada@example.org
}

// Perform tests a handler without a database. This handler runs a step and waits for a signal.
func ExamplePerform() {
	ship := jobq.Define[int]("ship", "orders")
	worker := jobq.NewWorker("", jobq.Queues{"orders": 1})
	jobq.Handle(worker, ship, func(ctx context.Context, order int, job *jobq.Job) (any, error) {
		shelf, err := jobq.Step(ctx, job, "reserve", func(context.Context) (int, error) { return 12, nil })
		if err != nil {
			return nil, err
		}
		var euro int
		if paid, err := job.Suspend(ctx, "paid", 3*24*time.Hour, &euro); !paid {
			return "not paid", err
		}
		return fmt.Sprintf("order %d from shelf %d for %d euro", order, shelf, euro), nil
	})

	for _, payment := range []any{30, nil} { // with nil, the wait times out
		result, err := jobq.Perform(ctx, worker, ship, 7, jobq.Signals{"paid": payment})
		fmt.Println(string(result), err)
	}
	// Output:
	// "order 7 from shelf 12 for 30 euro" <nil>
	// "not paid" <nil>
}

// This job runs child jobs, and then waits for either of two signals.
func ExampleRunMany() {
	price := jobq.Define[string]("price", "orders")
	offer := jobq.Define[[]string]("offer", "orders")
	worker := jobq.NewWorker("", jobq.Queues{"orders": 1})
	jobq.Handle(worker, price, func(ctx context.Context, item string, job *jobq.Job) (any, error) {
		if item == "" {
			return nil, jobq.Discard("no such item")
		}
		return len(item), nil
	})
	jobq.Handle(worker, offer, func(ctx context.Context, items []string, job *jobq.Job) (any, error) {
		prices, err := jobq.RunMany[int](ctx, job, "prices", price, items)
		if err != nil {
			return nil, err
		}
		answer, err := job.SuspendAny(ctx, "answer", []string{"accepted", "declined"}, jobq.Forever, nil)
		return fmt.Sprint(prices, " ", answer), err
	})

	for _, items := range [][]string{{"tea", "milk"}, {"tea", ""}} {
		result, err := jobq.Perform(ctx, worker, offer, items, jobq.Signals{"declined": true})
		fmt.Printf("%s, %v\n", result, err)
	}
	// Output:
	// "[3 4] declined", <nil>
	// null, child 1 (price) is dead: no such item
}

// A unique key deduplicates jobs while the first one is waiting or running.
func ExampleUniqueKey() {
	reindex := jobq.Define[int]("reindex", "products")
	first := must(reindex.Enqueue(ctx, pool, 7, jobq.UniqueKey("product-7")))
	second := must(reindex.Enqueue(ctx, pool, 7, jobq.UniqueKey("product-7")))
	fmt.Println("same job:", first == second)
	// Output: same job: true
}

// A delayed job can be cancelled before it starts.
func ExampleCancel() {
	remind := jobq.Define[string]("remind", "reminders")
	id := must(remind.Enqueue(ctx, pool, "ada", jobq.Delay(time.Hour)))
	fmt.Println(must(jobq.GetJob(ctx, pool, id)).State)
	fmt.Println(must(jobq.Cancel(ctx, pool, id)))
	// Output:
	// delayed
	// cancelled
}

// This schedule enqueues a job at 2:30 on weekdays.
func ExampleDefinition_Schedule() {
	digest := jobq.Define[string]("digest", "digests")
	check(digest.Schedule(ctx, pool, "30 2 * * mon-fri", "daily", jobq.Timezone("Europe/Berlin")))
	for schedule, err := range jobq.ListSchedules(ctx, pool, "digests") {
		check(err)
		fmt.Println(schedule.Name, schedule.Timezone)
	}
	must(jobq.Unschedule(ctx, pool, "digest"))
	// Output: digest Europe/Berlin
}

// Concurrency and rate limits apply across all workers.
func ExampleCreateQueue() {
	must(jobq.CreateQueue(ctx, pool, "api",
		jobq.Concurrency(5), jobq.RateLimit(100), jobq.RateInterval(time.Minute)))
	info := must(jobq.GetQueue(ctx, pool, "api"))
	fmt.Println(info.Concurrency, "at a time,", info.RateLimit, "per", info.RateInterval)
	// Output: 5 at a time, 100 per 1m0s
}

// Jobs in a FIFO group run in order, even if the worker has free slots.
func ExampleGroupKey() {
	apply := jobq.Define[string]("apply", "accounts")
	worker := jobq.NewWorker("", jobq.Queues{"accounts": 10})
	jobq.Handle(worker, apply, func(ctx context.Context, change string, job *jobq.Job) (any, error) {
		fmt.Println(change)
		return nil, nil
	})
	changes := []string{"open", "deposit", "close"}
	must(apply.EnqueueMany(ctx, pool, changes, jobq.GroupKey("account-7")))
	check(worker.RunAll(ctx, 0))
	// Output:
	// open
	// deposit
	// close
}

// A batch's callback job runs after all members have completed.
func ExampleDefinition_OpenBatch() {
	render := jobq.Define[string]("render", "books")
	worker := jobq.NewWorker("", jobq.Queues{"books": 1})
	jobq.Handle(worker, render, func(ctx context.Context, part string, job *jobq.Job) (any, error) {
		fmt.Println(part)
		return nil, nil
	})
	batch := must(render.OpenBatch(ctx, pool, "table of contents"))
	must(render.EnqueueMany(ctx, pool, []string{"chapter", "chapter"}, jobq.Batch(batch)))
	must(jobq.CloseBatch(ctx, pool, batch))
	check(worker.RunAll(ctx, 0))
	// Output:
	// chapter
	// chapter
	// table of contents
}

// A test can run retries without waiting for them, in a transaction that it rolls back.
func ExampleWorker_RunAllIn() {
	notify := jobq.Define[string]("notify", "webhooks")
	worker := jobq.NewWorker("", jobq.Queues{"webhooks": 1})
	jobq.Handle(worker, notify, func(ctx context.Context, url string, job *jobq.Job) (any, error) {
		fmt.Println("attempt", job.Attempt)
		return nil, jobq.RetryIn(time.Hour, errors.New("service unavailable"))
	})
	tx := must(pool.Begin(ctx))
	defer tx.Rollback(ctx)
	id := must(notify.Enqueue(ctx, tx, "/orders", jobq.MaxAttempts(2)))
	check(worker.RunAllIn(ctx, tx, 24*time.Hour))
	fmt.Println(must(jobq.GetJob(ctx, tx, id)).State)
	// Output:
	// attempt 1
	// attempt 2
	// dead
}

// Dead jobs are kept, so you can inspect and retry them.
func ExampleRetryDeadJobs() {
	invite := jobq.Define[string]("invite", "invitations")
	worker := jobq.NewWorker("", jobq.Queues{"invitations": 1})
	jobq.Handle(worker, invite, func(ctx context.Context, to string, job *jobq.Job) (any, error) {
		return nil, jobq.Discard("no such address")
	})
	must(invite.Enqueue(ctx, pool, "nobody@example.org"))
	check(worker.RunAll(ctx, 0))
	dead := jobq.JobFilter{State: jobq.StateDead}
	for job, err := range jobq.ListJobs(ctx, pool, "invitations", dead) {
		check(err)
		fmt.Println(job.LastError)
	}
	fmt.Println("retried:", must(jobq.RetryDeadJobs(ctx, pool, "invitations")))
	// Output:
	// no such address
	// retried: 1
}

// The insert commits together with the job's completion.
func ExampleHandleTx() {
	must(pool.Exec(ctx, "CREATE TABLE payments (cents int)"))
	charge := jobq.Define[int]("charge", "payments")
	worker := jobq.NewWorker("", jobq.Queues{"payments": 2})
	jobq.HandleTx(worker, charge, pool,
		func(ctx context.Context, cents int, job *jobq.Job, tx pgx.Tx) (any, error) {
			_, err := tx.Exec(ctx, "INSERT INTO payments VALUES ($1)", cents)
			return nil, err
		})
	must(charge.Enqueue(ctx, pool, 3000))
	check(worker.RunAll(ctx, 0))
	var total int
	check(pool.QueryRow(ctx, "SELECT sum(cents) FROM payments").Scan(&total))
	fmt.Println(total)
	// Output: 3000
}

// A bulk handler returns a result or an error for each job.
func ExampleHandleMany() {
	index := jobq.Define[string]("index", "search")
	worker := jobq.NewWorker("", jobq.Queues{"search": 1})
	jobq.HandleMany(worker, index, 500, 50*time.Millisecond,
		func(ctx context.Context, texts []string, jobs []*jobq.Job) ([]any, error) {
			outcomes := make([]any, len(texts))
			for i, text := range texts {
				if text == "" {
					outcomes[i] = jobq.Discard("empty document")
				}
			}
			return outcomes, nil
		})
	ids := must(index.EnqueueMany(ctx, pool, []string{"tea", ""}))
	check(worker.RunAll(ctx, 0))
	for _, id := range ids {
		fmt.Println(must(jobq.WaitJob(ctx, pool, id)).State)
	}
	// Output:
	// completed
	// dead
}

// The handler runs again when the signal arrives, but skips its completed step.
func ExampleStep() {
	ship := jobq.Define[string]("ship", "shipping")
	worker := jobq.NewWorker("", jobq.Queues{"shipping": 1})
	jobq.Handle(worker, ship, func(ctx context.Context, item string, job *jobq.Job) (any, error) {
		shelf, err := jobq.Step(ctx, job, "reserve", func(context.Context) (int, error) {
			fmt.Println("reserving", item)
			return 12, nil
		})
		if err != nil {
			return nil, err
		}
		if paid, err := job.Suspend(ctx, "paid", 72*time.Hour, nil); !paid {
			return nil, err
		}
		fmt.Println("shipping from shelf", shelf)
		return nil, nil
	})
	id := must(ship.Enqueue(ctx, pool, "tea"))
	check(worker.RunAll(ctx, 0))
	fmt.Println(must(jobq.Signal(ctx, pool, id, "paid", true)))
	check(worker.RunAll(ctx, 0))
	// Output:
	// reserving tea
	// woken
	// shipping from shelf 12
}

// This saga cancels its booking once the payment has failed for good. After any other error, the
// job is retried, and the booking stays.
func ExampleStepFailed() {
	trip := jobq.Define[string]("trip", "trips")
	worker := jobq.NewWorker("", jobq.Queues{"trips": 1})
	jobq.Handle(worker, trip, func(ctx context.Context, city string, job *jobq.Job) (any, error) {
		room, err := jobq.Step(ctx, job, "book",
			func(context.Context) (int, error) { return 12, nil })
		if err != nil {
			return nil, err
		}
		_, err = jobq.Step(ctx, job, "pay", func(context.Context) (any, error) {
			return nil, jobq.Discard("card declined")
		})
		if failed, ok := errors.AsType[*jobq.StepFailed](err); ok {
			if _, err := jobq.Step(ctx, job, "cancel", func(context.Context) (any, error) {
				return fmt.Printf("cancelling room %d because %q failed\n", room, failed.Step)
			}); err != nil {
				return nil, err
			}
		}
		return nil, err
	})

	_, err := jobq.Perform(ctx, worker, trip, "Oslo")
	fmt.Println(err)
	// Output:
	// cancelling room 12 because "pay" failed
	// card declined
}

// This job runs two different child jobs in parallel.
func ExampleStart() {
	resize := jobq.Define[string]("resize", "videos")
	measure := jobq.Define[string]("measure", "videos")
	publish := jobq.Define[string]("publish", "videos")
	worker := jobq.NewWorker("", jobq.Queues{"videos": 2})
	jobq.Handle(worker, resize, func(_ context.Context, name string, _ *jobq.Job) (any, error) {
		return name + ".png", nil
	})
	jobq.Handle(worker, measure, func(context.Context, string, *jobq.Job) (any, error) {
		return 90, nil
	})
	jobq.Handle(worker, publish, func(ctx context.Context, name string, job *jobq.Job) (any, error) {
		thumbnail, err := jobq.Start[string](ctx, job, "resize", resize, name)
		if err != nil {
			return nil, err
		}
		length, err := jobq.Start[int](ctx, job, "measure", measure, name)
		if err != nil {
			return nil, err
		}
		image, err := thumbnail.Result(ctx)
		if err != nil {
			return nil, err
		}
		seconds, err := length.Result(ctx)
		return fmt.Sprintf("%s, %d s", image, seconds), err
	})

	fmt.Println(string(must(jobq.Perform(ctx, worker, publish, "cat"))))
	// Output: "cat.png, 90 s"
}

// Follow reads the job log, while the job runs or afterward.
func ExampleFollow() {
	export := jobq.Define[string]("export", "exports")
	worker := jobq.NewWorker("", jobq.Queues{"exports": 1})
	jobq.Handle(worker, export, func(ctx context.Context, table string, job *jobq.Job) (any, error) {
		return nil, job.Log("exporting " + table)
	})
	id := must(export.Enqueue(ctx, pool, "orders"))
	check(worker.RunAll(ctx, 0))
	check(jobq.Follow(ctx, pool, id, 0, func(line jobq.LogLine) error {
		_, err := fmt.Printf("%d: %s\n", line.LineNo, line.Line)
		return err
	}))
	// Output: 1: "exporting orders"
}

// A queue only publishes the events that you enable.
func ExampleSubscribe() {
	must(jobq.CreateQueue(ctx, pool, "uploads", jobq.Events(jobq.AllEvents)))
	events := must(jobq.Subscribe(ctx, pool, "uploads", jobq.EventWaiting))
	must(jobq.Define[string]("scan", "uploads").Enqueue(ctx, pool, "report.pdf"))
	event := must(events.Next(ctx))
	fmt.Println(event.Name, "is", event.Event)
	// Output: scan is waiting
}

// Middleware sees each failed attempt, including panics.
func ExampleAroundJob() {
	report := func(ctx context.Context, job *jobq.Job, next jobq.Next) error {
		err := next(ctx)
		if err != nil {
			fmt.Println(job.Name, "failed")
		}
		return err
	}
	label := jobq.Define[string]("label", "labels", jobq.MaxAttempts(1))
	worker := jobq.NewWorker("", jobq.Queues{"labels": 1},
		jobq.AroundJob(report), jobq.UntilEmpty())
	jobq.Handle(worker, label, func(context.Context, string, *jobq.Job) (any, error) {
		panic("out of paper")
	})
	must(label.Enqueue(ctx, pool, "fragile"))
	check(worker.Run(ctx))
	// Output: label failed
}

// A worker is its own health endpoint. Mount it with http.Handle("/health/", worker).
func ExampleWorker_ServeHTTP() {
	worker := jobq.NewWorker("", jobq.Queues{"probes": 1}, jobq.UntilEmpty())
	status := func(path string) int {
		response := httptest.NewRecorder()
		worker.ServeHTTP(response, httptest.NewRequest("GET", path, nil))
		return response.Code
	}
	probe := jobq.Define[string]("probe", "probes")
	jobq.Handle(worker, probe, func(_ context.Context, path string, _ *jobq.Job) (any, error) {
		fmt.Println("running:", status(path))
		return nil, nil
	})
	must(probe.Enqueue(ctx, pool, "/health/"))
	check(worker.Run(ctx))
	fmt.Println("stopped:", status("/health/"))
	fmt.Println("liveness:", status("/health/live"))
	// Output:
	// running: 200
	// stopped: 503
	// liveness: 200
}

// This strategy retries once without a delay, and then gives up.
func ExampleDefinition_WithBackoff() {
	ping := jobq.Define[string]("ping", "pings").WithBackoff(func(attempt int, err error) error {
		if attempt > 1 {
			return jobq.Discard("giving up")
		}
		return jobq.RetryIn(0, err)
	})
	worker := jobq.NewWorker("", jobq.Queues{"pings": 1}, jobq.MaxJobs(2))
	jobq.Handle(worker, ping, func(context.Context, string, *jobq.Job) (any, error) {
		return nil, errors.New("host unreachable")
	})
	id := must(ping.Enqueue(ctx, pool, "printer"))
	check(worker.Run(ctx))
	job := must(jobq.GetJob(ctx, pool, id))
	fmt.Println(job.State, job.Attempt, job.LastError)
	// Output: dead 2 host unreachable
}

// A long job resumes from its checkpoint. Here, Perform pretends that two pages are already done.
func ExampleJob_SaveCheckpoint() {
	crawl := jobq.Define[int]("crawl", "imports")
	worker := jobq.NewWorker("", jobq.Queues{"imports": 1})
	jobq.Handle(worker, crawl, func(ctx context.Context, pages int, job *jobq.Job) (any, error) {
		done, _, err := jobq.Checkpoint[int](ctx, job)
		for page := done + 1; page <= pages && err == nil; page++ {
			fmt.Println("importing page", page)
			err = job.SaveCheckpoint(ctx, page)
		}
		return nil, err
	})
	var last int
	must(jobq.Perform(ctx, worker, crawl, 4, jobq.InitialCheckpoint(2), jobq.LastCheckpoint(&last)))
	fmt.Println("checkpoint:", last)
	// Output:
	// importing page 3
	// importing page 4
	// checkpoint: 4
}

// An admin page can show the newest jobs across two queues, along with the total count.
func ExampleQueryJobs() {
	must(jobq.Define[int]("resize", "photos").EnqueueMany(ctx, pool, []int{1, 2}))
	must(jobq.Define[int]("transcode", "videos").Enqueue(ctx, pool, 3))
	page := must(jobq.QueryJobs(ctx, pool, jobq.JobQuery{
		Queues: []string{"photos", "videos"},
		States: []jobq.JobState{jobq.StateReady, jobq.StateActive},
		Limit:  2,
	}))
	for _, job := range page.Jobs {
		fmt.Printf("%s %s\n", job.Name, job.Payload)
	}
	fmt.Println("total:", page.Total)
	// Output:
	// transcode 3
	// resize 2
	// total: 3
}

// You can read a batch's progress and results at any time.
func ExampleGetBatch() {
	square := jobq.Define[int]("square", "squares")
	worker := jobq.NewWorker("", jobq.Queues{"squares": 1})
	jobq.Handle(worker, square, func(ctx context.Context, n int, job *jobq.Job) (any, error) {
		return n * n, nil
	})
	id := must(jobq.Define[string]("sum", "sums").OpenBatch(ctx, pool, "squares"))
	must(square.EnqueueMany(ctx, pool, []int{2, 3}, jobq.Batch(id)))
	check(worker.RunAll(ctx, 0))
	batch := must(jobq.GetBatch(ctx, pool, id))
	fmt.Println(batch.Completed, "of", batch.Total)
	for member, err := range jobq.ListBatchMembers(ctx, pool, id) {
		check(err)
		fmt.Printf("%s\n", member.Result)
	}
	// Output:
	// 2 of 2
	// 4
	// 9
}

// This handler finds its own worker in the list.
func ExampleListWorkers() {
	audit := jobq.Define[string]("audit", "audits")
	worker := jobq.NewWorker("", jobq.Queues{"audits": 5}, jobq.Name("auditor"), jobq.UntilEmpty())
	jobq.Handle(worker, audit, func(ctx context.Context, queue string, job *jobq.Job) (any, error) {
		for _, w := range must(jobq.ListWorkers(ctx, pool, queue)) {
			fmt.Println(w.Name, "is", w.State, "with", w.Jobs, "of", w.Slots)
		}
		return nil, nil
	})
	must(audit.Enqueue(ctx, pool, "audits"))
	check(worker.Run(ctx))
	// Output: auditor is busy with 1 of 5
}
