package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"jobq"
)

func TestHandlerOutcomesAreRecorded(t *testing.T) {
	name := queue(t, ", max_attempts => 2, backoff => 'fixed', backoff_base => '0'")
	kind := jobq.Define[string]("do", name)
	log := newTestLogger(t)
	w := worker(t, jobq.Queues{name: 4}, jobq.Log(log))
	jobq.Handle(w, kind, func(ctx context.Context, what string, job *jobq.Job) (any, error) {
		switch what {
		case "return":
			return map[string]int{"attempt": job.Attempt}, nil
		case "fail":
			return nil, errors.New("no luck\x00\xff")
		case "fail once":
			if job.Attempt == 1 {
				return nil, fmt.Errorf("wrapped: %w", jobq.RetryIn(time.Millisecond, errors.New("not yet")))
			}
			return job.MaxAttempts, nil
		case "discard":
			return nil, jobq.Discard("no such address")
		case "snooze":
			return nil, jobq.Snooze(time.Hour, "the shop is closed")
		case "panic":
			panic("oh")
		case "poison":
			return "a\x00b", nil
		case "no JSON":
			return func() {}, nil
		case "large":
			return strings.Repeat("x", 300000), nil
		}
		return nil, nil
	})
	start(t, w)
	const hint = ". To store no result, return nil"
	dropped := func(reason string) string { return `completed 1 {"jobq_dropped": "` + reason + `"}` }
	for _, c := range []struct{ what, want string }{
		{"return", `completed 1 {"attempt": 1}`},
		{"", "completed 1"},
		{"fail", "dead 2 no luck\\x00?"},
		{"fail once", "completed 2 2 wrapped: not yet"},
		{"discard", "dead 1 no such address"},
		{"snooze", "delayed 0"},
		{"poison", dropped("result contains a NUL character, which PostgreSQL cannot store" + hint)},
		{"no JSON", dropped("result is a func(), which JSON cannot represent" + hint)},
		{"large", dropped("it is too large (300002 bytes as JSON) for the queue's max_payload_bytes")},
	} {
		if _, err := kind.Enqueue(ctx, pool, c.what); err != nil {
			t.Fatal(err)
		}
		untilValue(t, c.want, state, name)
	}
	equal(t, "explain_job shows the snooze reason",
		value(t, `SELECT bool_or(e::text ~ 'the shop is closed')
		FROM jobq.jobs, jobq.explain_job(job_id) e WHERE queue = $1 AND state = 'delayed'`, name), true)
	until(t, "a failed attempt is logged",
		func() bool { return log.has("failed on attempt 1 of 2: no luck") })
	equal(t, "the failure log entry has the job's fields",
		log.has("job_name do queue TestHandlerOutcomesAreRecorded attempt 1 err no luck"), true)
	if _, err := kind.Enqueue(ctx, pool, "panic"); err != nil {
		t.Fatal(err)
	}
	until(t, "the panicking job to fail with a stack trace", func() bool {
		s := value(t, state, name)
		return strings.HasPrefix(s, "dead 2 panic: oh\n") && strings.Contains(s, "worker_test.go")
	})
	run(t, "SELECT jobq.enqueue('"+name+"', '[1]', name => 'do')")
	untilValue(t, "dead 2 cannot decode the payload into the handler's payload type: "+
		"json: cannot unmarshal array into Go value of type string. "+
		"Change the type or the code that enqueues the job so that they match", state, name)
}

// The worker splits claim responses on tabs and newlines, so job data must not confuse it.
func TestClaimParsesValuesContainingSeparators(t *testing.T) {
	name, odd := queue(t, ""), "ä\",\t\\],\n[null"
	// Simulate the default client encoding of a LATIN1 database.
	w := jobq.NewWorker("options='-c client_encoding=LATIN1'", jobq.Queues{name: 3}, jobq.Log(newTestLogger(t)))
	jobq.Handle(w, jobq.Define[*string]("*", name), func(_ context.Context, p *string, job *jobq.Job) (any, error) {
		var header *string
		job.Header("h", &header)
		return []any{p, job.Name, job.GroupKey, header}, nil
	})
	for _, text := range []string{odd, "null", odd + "2"} {
		text, headers := text, jobq.Headers(map[string]any{"h": text})
		if _, err := jobq.Define[*string](text, name).Enqueue(ctx, pool, &text, jobq.GroupKey(text), headers); err != nil {
			t.Fatal(err)
		}
	}
	run(t, "SELECT jobq.enqueue('"+name+"', 'null')")
	start(t, w)
	untilValue(t, "4", `SELECT count(*) FROM jobq.jobs WHERE queue = $1
		AND result = jsonb_build_array(payload, coalesce(name, ''), coalesce(group_key, ''), payload)`, name)
}

func TestUnstorableResultDoesNotAffectOtherJobs(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 50})
	jobq.Handle(w, kind, func(_ context.Context, n int, _ *jobq.Job) (any, error) {
		if n%10 == 3 {
			return "\x00", nil
		}
		return n, nil
	})
	numbers := make([]int, 1000)
	for i := range numbers {
		numbers[i] = i
	}
	if _, err := kind.EnqueueMany(ctx, pool, numbers); err != nil {
		t.Fatal(err)
	}
	start(t, w)
	untilValue(t, "1000 900", "SELECT count(*) || ' ' || count(*) FILTER (WHERE result = payload) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name)
}

func TestFIFOGroupsPreserveOrder(t *testing.T) {
	name := queue(t, ", max_attempts => 5, backoff => 'fixed', backoff_base => '1 ms'")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 8})
	var mu sync.Mutex
	seen, running := map[string][]int{}, map[string]int{}
	jobq.Handle(w, kind, func(_ context.Context, n int, job *jobq.Job) (any, error) {
		mu.Lock()
		defer mu.Unlock()
		if running[job.GroupKey]++; running[job.GroupKey] != 1 {
			t.Errorf("two jobs in group %s ran concurrently", job.GroupKey)
		}
		mu.Unlock()
		time.Sleep(time.Duration(n%7) * 10 * time.Microsecond)
		mu.Lock()
		running[job.GroupKey]--
		if n%50 == 7 && job.Attempt == 1 {
			return nil, errors.New("first attempt")
		}
		seen[job.GroupKey] = append(seen[job.GroupKey], n)
		return nil, nil
	})
	numbers, keys := []int{}, []string{}
	for n := range 300 {
		for g := range 10 {
			numbers, keys = append(numbers, n), append(keys, fmt.Sprint("g", g))
		}
	}
	if _, err := kind.EnqueueMany(ctx, pool, numbers, jobq.GroupKeys(keys...)); err != nil {
		t.Fatal(err)
	}
	start(t, w)
	untilValue(t, "3000", "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name)
	for key, list := range seen {
		for i, n := range list {
			if n != i {
				t.Fatalf("group %s ran out of order: got job %d, want job %d", key, n, i)
			}
		}
	}
}

// events receives "started" when a handler starts, and the abort reason if it is aborted.
type events chan string

func (e events) handler(ctx context.Context, limit int, job *jobq.Job) (any, error) {
	e <- "started"
	select {
	case <-ctx.Done():
		e <- string(job.Reason())
		return nil, ctx.Err()
	case <-time.After(time.Duration(limit) * time.Millisecond):
		return "slept", nil
	}
}

func (e events) expect(t *testing.T, want ...string) {
	t.Helper()
	for _, word := range want {
		select {
		case got := <-e:
			equal(t, "event", got, word)
		case <-time.After(time.Minute):
			t.Fatalf("timed out waiting for handler event %q", word)
		}
	}
}

func TestAbortedHandlerSeesAbortReason(t *testing.T) {
	name := queue(t, ", lease => '3 s'")
	kind := jobq.Define[int]("sleep", name)
	said, log := make(events, 10), newTestLogger(t)
	w := worker(t, jobq.Queues{name: 4}, jobq.StopAfter(50*time.Millisecond), jobq.Log(log))
	jobq.Handle(w, kind, said.handler)
	stop := start(t, w)

	_, _ = kind.Enqueue(ctx, pool, 3500)
	said.expect(t, "started")
	untilValue(t, `completed 1 "slept"`, state, name) // heartbeats renewed the 3-second lease

	id, _ := kind.Enqueue(ctx, pool, 60000)
	said.expect(t, "started")
	equal(t, "jobq.cancel() status", value(t, "SELECT jobq.cancel($1)", id), "active")
	said.expect(t, "cancelled")
	untilValue(t, "cancelled 1 cancelled", state, name)

	// Release the job behind the worker's back, so that it loses the lease.
	id, _ = kind.Enqueue(ctx, pool, 60000)
	said.expect(t, "started")
	run(t, fmt.Sprintf("SELECT jobq.release(%d, (SELECT token FROM jobq_internal.lease WHERE %[1]d = ANY(job_ids)), '1 hour')", id))
	said.expect(t, "lost")
	if health := w.Health(); !health.Healthy || health.Lost != 1 {
		t.Errorf("Health() = %+v, want healthy with 1 lost lease", health)
	}
	until(t, "the lost lease to be logged",
		func() bool { return log.has(fmt.Sprintf("job %d (sleep) lost its lease", id)) })

	// Test timeouts after checking the lost lease count, because the server may detect a timeout
	// before the worker does.
	_, _ = kind.Enqueue(ctx, pool, 60000, jobq.Timeout(2*time.Second), jobq.MaxAttempts(1))
	said.expect(t, "started", "timeout")
	until(t, "the timeout to be logged",
		func() bool { return log.has("s. If the job needs longer, increase the job's timeout") })
	untilValue(t, "dead 1 timed out", "SELECT concat_ws(' ', state, attempt, left(last_error, 9)) FROM jobq.jobs WHERE queue = $1 ORDER BY job_id DESC LIMIT 1", name)

	_, _ = kind.Enqueue(ctx, pool, 60000)
	said.expect(t, "started")
	stop()
	said.expect(t, "stop")
	untilValue(t, "ready 0", state, name)
}

func TestDeadlineReflectsJobTimeout(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("deadline", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(_ context.Context, _ int, job *jobq.Job) (any, error) {
		if deadline, has := job.Deadline(); has {
			return time.Until(deadline).Round(time.Hour).Hours(), nil
		}
		return "none", nil
	})
	start(t, w)
	_, _ = kind.Enqueue(ctx, pool, 0, jobq.Timeout(5*time.Hour))
	untilValue(t, "completed 1 5", state, name)
	_, _ = kind.Enqueue(ctx, pool, 0)
	untilValue(t, `completed 1 "none"`, state, name)
}

// The context's timer races with the worker's, so try several jobs.
func TestExpiredContextCountsAsTimeout(t *testing.T) {
	name := queue(t, ", timeout => '1 s', max_attempts => 1")
	kind, seen := jobq.Define[int]("slow", name), make(chan string, 10)
	w := worker(t, jobq.Queues{name: 10})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		inner, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		<-inner.Done()
		seen <- fmt.Sprint(inner.Err(), ", ", job.Reason())
		return nil, inner.Err()
	})
	must(kind.EnqueueMany(ctx, pool, make([]int, 10)))
	start(t, w)
	for range 10 {
		equal(t, "context error and abort reason", <-seen, "context deadline exceeded, timeout")
	}
	untilValue(t, "10",
		"SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND last_error LIKE 'timed out%'", name)
}

func TestStopWaitsForHandlers(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("sleep", name)
	said := make(events, 10)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, ms int, job *jobq.Job) (any, error) {
		w.Stop()
		return said.handler(ctx, ms, job)
	})
	_, _ = kind.EnqueueMany(ctx, pool, []int{500, 1})
	equal(t, "Run()", w.Run(ctx), nil)
	said.expect(t, "started")
	equal(t, "job states after Stop",
		value(t, "SELECT string_agg(state || ' ' || attempt, '; ' ORDER BY job_id) FROM jobq.jobs WHERE queue = $1", name), "completed 1; ready 0")
}

func TestHandleTxCommitsOnlyOnSuccess(t *testing.T) {
	name := queue(t, ", max_attempts => 2, backoff => 'fixed', backoff_base => '0'")
	kind := jobq.Define[string]("book", name)
	run(t, "CREATE TABLE IF NOT EXISTS booked (what text)", "TRUNCATE booked")
	w := worker(t, jobq.Queues{name: 2})
	tries := 0
	jobq.HandleTx(w, kind, pool, func(ctx context.Context, what string, job *jobq.Job, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, "INSERT INTO booked VALUES ($1)", what)
		switch what {
		case "fail":
			return nil, errors.New("no")
		case "swallow":
			_, _ = tx.Exec(ctx, "SELECT 1 / 0")
		case "serialize":
			if tries++; tries < 4 {
				_, err = tx.Exec(ctx, "DO $$ BEGIN RAISE EXCEPTION 'again' USING ERRCODE = '40001'; END $$")
			}
		case "lost":
			_, _ = pool.Exec(ctx, "SELECT jobq.release($1, $2, '1 hour')", job.ID, job.Token)
		}
		return what, err
	})
	start(t, w)
	for _, c := range []struct{ what, want, booked string }{
		{"good", `completed 1 "good"`, "1"},
		{"fail", "dead 2 no", "0"},
		{"swallow", "dead 2 ERROR: current transaction is aborted, commands ignored until end of transaction block (SQLSTATE 25P02)", "0"},
		{"serialize", `completed 1 "serialize"`, "1"},
		{"lost", "delayed 0", "0"},
	} {
		if _, err := kind.Enqueue(ctx, pool, c.what); err != nil {
			t.Fatal(err)
		}
		untilValue(t, c.want, state, name)
		equal(t, c.what+": committed rows",
			value(t, "SELECT count(*) FROM booked WHERE what = $1", c.what), c.booked)
	}
}

func TestLatestProgressIsStored(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 2})
	next := make(chan bool)
	jobq.Handle(w, kind, func(_ context.Context, _ int, job *jobq.Job) (any, error) {
		_ = job.Progress(1)
		<-next
		for i := 2; i < 1000; i++ {
			_ = job.Progress(i)
		}
		return nil, nil
	})
	start(t, w)
	_, _ = kind.Enqueue(ctx, pool, 1)
	untilValue(t, "active 1", "SELECT state || ' ' || progress FROM jobq.jobs WHERE queue = $1", name)
	next <- true
	untilValue(t, "completed 999", "SELECT state || ' ' || progress FROM jobq.jobs WHERE queue = $1", name)
}

// A handler's transaction locks its job, either through Step or with SQL that the library cannot
// see. That job's progress update must not delay other jobs' outcomes.
func TestProgressOnLockedJobDoesNotBlockOtherJobs(t *testing.T) {
	name := queue(t, "")
	locks, quick := jobq.Define[string]("locks", name), jobq.Define[int]("quick", name)
	w := worker(t, jobq.Queues{name: 5})
	next := make(chan bool)
	jobq.HandleTx(w, locks, pool, func(ctx context.Context, how string, job *jobq.Job, tx pgx.Tx) (any, error) {
		var err error
		if how == "step" {
			_, err = jobq.Step(ctx, job, "one", func(context.Context) (int, error) { return 1, nil })
		} else {
			_, err = tx.Exec(ctx, "SELECT jobq.step($1, $2, 'one')", job.ID, job.Token)
		}
		_ = job.Progress(1)
		<-next
		return "done", err
	})
	jobq.Handle(w, quick, func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
	start(t, w)
	quicks := 0
	for _, how := range []string{"step", "statement"} {
		job, _ := locks.Enqueue(ctx, pool, how)
		untilValue(t, "1", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction' AND query ~ 'jobq._?step'")
		for i := range 5 {
			_, _ = quick.Enqueue(ctx, pool, i)
			quicks++
			untilValue(t, fmt.Sprint(quicks), "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed' AND name = 'quick'", name)
		}
		next <- true
		untilValue(t, `"done"`, "SELECT result::text FROM jobq.job($1)", job)
	}
	equal(t, "the other jobs finish within 5 s",
		value(t, "SELECT max(finished_at - enqueued_at) < '5 s' FROM jobq.jobs WHERE queue = $1 AND name = 'quick'", name), true)
}

func TestWorkerUsesTwoConnectionsForManyQueues(t *testing.T) {
	queue(t, "")
	queues := jobq.Queues{}
	for i := range 70 {
		name := fmt.Sprintf("many-%d", i)
		queues[name] = 10
		run(t, "SELECT jobq.create_queue('"+name+"')")
	}
	w := worker(t, queues, jobq.Name("many"))
	jobq.Handle(w, jobq.Define[int]("do", "many-*"),
		func(context.Context, int, *jobq.Job) (any, error) {
			time.Sleep(time.Millisecond)
			return nil, nil
		})
	start(t, w)
	for name := range queues {
		_, _ = jobq.Define[int]("do", name).EnqueueMany(ctx, pool, make([]int, 20))
	}
	untilValue(t, "1400", "SELECT count(*) FROM jobq.jobs WHERE queue LIKE 'many-%' AND state = 'completed'")
	equal(t, "connections", value(t, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'jobq many'"), 2)
}

func TestWorkerSurvivesDisconnectsAndMissingQueue(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 10, "comes later": 1}, jobq.Name("broken"))
	jobq.Handle(w, kind.WithQueue("*"),
		func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
	start(t, w)
	jobs := 0
	for range 20 {
		_, _ = kind.EnqueueMany(ctx, pool, make([]int, 100))
		jobs += 100
		run(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'jobq broken'")
		time.Sleep(20 * time.Millisecond)
	}
	// If a claim's response was lost, its jobs stay active until their leases expire.
	run(t, "SELECT jobq.create_queue('comes later')", "SELECT jobq.enqueue('comes later', '1', name => 'do')")
	untilValue(t, "completed", "SELECT state FROM jobq.jobs WHERE queue = 'comes later'")
	untilValue(t, fmt.Sprint(jobs), "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state IN ('completed', 'active')", name)
	run(t, "SELECT jobq.drop_queue('comes later', force => true)")
}

// The worker is blocked waiting on an empty queue when a slot frees up in a full one. It must not
// cancel the wait, because the server would log an error each time.
func TestFreedSlotDoesNotCancelBlockingClaim(t *testing.T) {
	name := queue(t, "")
	queues(t, "quiet")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1, "quiet": 1}, jobq.Name("cancels"))
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) {
		time.Sleep(30 * time.Millisecond)
		return nil, nil
	})
	const rollbacks = "SELECT xact_rollback FROM pg_stat_database WHERE datname = current_database()"
	before, _ := strconv.Atoi(value(t, rollbacks))
	stop := start(t, w)
	_, _ = kind.EnqueueMany(ctx, pool, make([]int, 50))
	untilValue(t, "50", "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name)
	stop()
	untilValue(t, "0", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'jobq cancels'")
	after, _ := strconv.Atoi(value(t, rollbacks))
	if after-before > 20 {
		t.Errorf("got %d rolled-back statements, want at most 20", after-before)
	}
}

// A full queue's slot must be refilled promptly while the worker is also claiming from another
// queue.
func TestFreedSlotIsRefilledWhileServingAnotherQueue(t *testing.T) {
	name := queue(t, "")
	queues(t, "quiet")
	w := worker(t, jobq.Queues{name: 1, "quiet": 1})
	var mu sync.Mutex
	runs := map[int64]int{}
	slow, quick := jobq.Define[int]("slow", name), jobq.Define[int]("quick", "quiet")
	handler := func(_ context.Context, ms int, job *jobq.Job) (any, error) {
		mu.Lock()
		runs[job.ID]++
		mu.Unlock()
		time.Sleep(time.Duration(ms) * time.Millisecond)
		return nil, nil
	}
	jobq.Handle(w, slow, handler)
	jobq.Handle(w, quick, handler)
	start(t, w)
	pauses := make([]int, 60)
	for i := range pauses {
		pauses[i] = 50
	}
	_, _ = slow.EnqueueMany(ctx, pool, pauses)
	quicks := 0
	until(t, "the slow jobs to complete", func() bool {
		_, _ = quick.Enqueue(ctx, pool, 0)
		quicks++
		return value(t, "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name) == "60"
	})
	equal(t, "60 jobs of 50 ms each finish within 30 s",
		value(t, "SELECT max(finished_at) - min(started_at) < '30 s' FROM jobq.jobs WHERE queue = $1", name), true)
	untilValue(t, fmt.Sprint(quicks), "SELECT count(*) FROM jobq.jobs WHERE queue = 'quiet' AND state = 'completed'")
	mu.Lock()
	defer mu.Unlock()
	equal(t, "number of jobs that ran", len(runs), 60+quicks)
	for id, n := range runs {
		if n != 1 {
			t.Errorf("job %d ran %d times, want 1", id, n)
		}
	}
}

// Quick jobs make the worker prefetch. If a slow job then occupies the only slot, the prefetched
// jobs must be released for other workers.
func TestPrefetchedJobsAreReleasedBehindSlowJob(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[bool]("do", name)
	resume := make(chan bool)
	defer close(resume)
	handler := func(_ context.Context, slow bool, job *jobq.Job) (any, error) {
		if slow {
			<-resume
		}
		return nil, nil
	}
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, handler)
	start(t, w)
	_, _ = kind.EnqueueMany(ctx, pool, make([]bool, 500))
	untilValue(t, "500", "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name)
	_, _ = kind.EnqueueMany(ctx, pool, []bool{0: true, 7: false})
	other := worker(t, jobq.Queues{name: 1}, jobq.Name("other"))
	jobq.Handle(other, kind, handler)
	start(t, other)
	untilValue(t, "507 1", "SELECT count(*) FILTER (WHERE state = 'completed') || ' ' || count(*) FILTER (WHERE state = 'active') FROM jobq.jobs WHERE queue = $1", name)
}

// An idle worker switches from blocking claims to jobq._wait, which is cheaper for the server.
func TestIdleWorkerWakesAndStopsPromptly(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	for _, option := range []jobq.WorkerOption{jobq.Name("idle"), jobq.Poll()} {
		w := worker(t, jobq.Queues{name: 1}, option)
		jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
		stop := start(t, w)
		_, _ = kind.Enqueue(ctx, pool, 1)
		untilValue(t, "completed", "SELECT state FROM jobq.jobs WHERE queue = $1 ORDER BY job_id DESC LIMIT 1", name)
		if health := w.Health(); health.LastClaimSeconds == nil || health.Worker == "" || !health.Connected {
			t.Errorf("Health() = %+v, want Connected, Worker and LastClaimSeconds to be set", health)
		}
		begin := time.Now()
		stop()
		if took := time.Since(begin); took > 4*time.Second {
			t.Errorf("an idle worker took %v to stop, want at most 4s", took)
		}
	}
	w := worker(t, jobq.Queues{name: 1}, jobq.Name("long idle"))
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
	stop := start(t, w)
	untilValue(t, "1", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'jobq long idle' AND query LIKE '/*%CALL jobq._wait(%' AND state = 'active'")
	_, _ = kind.Enqueue(ctx, pool, 1)
	untilValue(t, "3", "SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND state = 'completed'", name)
	equal(t, "a new job wakes the idle worker promptly",
		value(t, "SELECT started_at - enqueued_at < '10 s' FROM jobq.jobs WHERE queue = $1 ORDER BY job_id DESC LIMIT 1", name), true)
	stop()
}

// runtime.Goexit and panic(nil) must fail the job with a stack trace, without leaking its slot.
func TestGoexitAndNilPanicFailJob(t *testing.T) {
	name := queue(t, ", max_attempts => 1")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 2})
	jobq.Handle(w, kind, func(_ context.Context, n int, _ *jobq.Job) (any, error) {
		switch n % 3 {
		case 0:
			runtime.Goexit()
		case 1:
			panic(nil)
		}
		return nil, nil
	})
	_, _ = kind.EnqueueMany(ctx, pool, []int{0, 1, 2, 3, 4, 5, 6, 7, 8})
	start(t, w)
	untilValue(t, "3 6", `SELECT count(*) FILTER (WHERE state = 'completed') || ' ' ||
		count(*) FILTER (WHERE last_error LIKE '%worker_test.go%') FROM jobq.jobs WHERE queue = $1`, name)
}

type wrapper struct{ inner error }

func (e *wrapper) Error() string { return e.inner.Error() }
func (e *wrapper) Unwrap() error { return e.inner }

func TestTypedNilErrorFailsJob(t *testing.T) {
	name := queue(t, ", max_attempts => 1")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	var none *wrapper
	jobq.Handle(w, kind, func(_ context.Context, n int, _ *jobq.Job) (any, error) {
		return nil, []error{none, fmt.Errorf("outer: %w", none)}[n]
	})
	_, _ = kind.EnqueueMany(ctx, pool, []int{0, 1})
	start(t, w)
	untilValue(t, "2", `SELECT count(*) FROM jobq.jobs
		WHERE queue = $1 AND state = 'dead' AND last_error ~ 'cannot be unwrapped'`, name)
}

func TestWorkerAcceptsURLWithPoolParameters(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	url := "postgres:///?pool_max_conns=4&default_query_exec_mode=simple_protocol"
	w := jobq.NewWorker(url, jobq.Queues{name: 1}, jobq.Log(newTestLogger(t)))
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
	_, _ = kind.Enqueue(ctx, pool, 0)
	equal(t, "RunAll", w.RunAll(ctx, 0), nil)
	equal(t, "job outcome", value(t, state, name), "completed 1")
}

func TestMalformedURLErrorHidesPassword(t *testing.T) {
	// Newer pgx versions accept some of these URLs, and the worker would keep trying to connect.
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, password := range []string{"secret%zz", "secret#1"} {
		err := jobq.NewWorker("postgres://app:"+password+"@127.0.0.1:1/shop", jobq.Queues{"mail": 1}).Run(ctx)
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("Run() error reveals the password: %v", err)
		}
	}
}

func TestDuplicateHandlerPanics(t *testing.T) {
	w := worker(t, jobq.Queues{"mail": 1, "sms": 1})
	send := func(context.Context, int, *jobq.Job) (any, error) { return nil, nil }
	jobq.Handle(w, jobq.Define[int]("send", "mail"), send)
	jobq.Handle(w, jobq.Define[int]("send", "sms"), send)
	defer func() {
		equal(t, "panic", recover(),
			`jobq: the worker already has a handler for jobs named "send": rename one of the jobs`)
	}()
	jobq.Handle(w, jobq.Define[int]("send", "sms"), send)
}

// The PG* variables and the password file must be reread on every reconnect. The test server does
// not require a password, so we change PGAPPNAME instead.
func TestConfigIsReloadedOnReconnect(t *testing.T) {
	name := queue(t, "")
	t.Setenv("PGAPPNAME", "before")
	start(t, worker(t, jobq.Queues{name: 1}))
	const sessions = " FROM pg_stat_activity WHERE datname = current_database() AND application_name = $1"
	untilValue(t, "1", "SELECT count(*)"+sessions+" AND query ~ 'dequeue|wait[(]'", "before")
	t.Setenv("PGAPPNAME", "after")
	value(t, "SELECT count(pg_terminate_backend(pid))"+sessions, "before")
	untilValue(t, "1", "SELECT count(*)"+sessions, "after")
}

func TestRunAllHonorsRateLimitAndReturnsErrors(t *testing.T) {
	name := queue(t, ", rate_limit => 1, rate_interval => '1 hour'")
	defer run(t, "SELECT jobq.test_clock('0')")
	kind := jobq.Define[int]("call", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(_ context.Context, n int, _ *jobq.Job) (any, error) {
		if n == 0 {
			return nil, errRollback
		}
		return nil, nil
	})
	const completed = "SELECT completed_total FROM jobq.queues WHERE queue = $1"
	_, _ = kind.EnqueueMany(ctx, pool, []int{1, 2, 3})
	equal(t, "RunAll(0) error and completed jobs",
		[]any{w.RunAll(ctx, 0), value(t, completed, name)}, "[<nil> 1]")
	equal(t, "RunAll(24h) error and completed jobs",
		[]any{w.RunAll(ctx, 24*time.Hour), value(t, completed, name)}, "[<nil> 3]")
	_, _ = kind.Enqueue(ctx, pool, 0, jobq.MaxAttempts(1))
	equal(t, "RunAll returns the handler's error", errors.Is(w.RunAll(ctx, 0), errRollback), true)
	_, _ = jobq.Define[int]("other", name).Enqueue(ctx, pool, 0)
	equal(t, "RunAll() with an unhandled job",
		w.RunAll(ctx, 24*time.Hour), "jobq: no handler for jobs named other")
}

func TestWrongQueueNameProducesHint(t *testing.T) {
	_, err := jobq.CreateQueue(ctx, pool, "mail*")
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || e.Hint == "" || !strings.Contains(err.Error(), e.Hint) {
		t.Errorf("CreateQueue() error = %v, want it to include the server's hint", err)
	}
	kind := jobq.Define[int]("do", "mial")
	for _, name := range []string{"mail", "mial"} {
		log := newTestLogger(t)
		w := jobq.NewWorker("", jobq.Queues{name: 1}, jobq.Log(log))
		jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
		equal(t, "a handler for an unserved queue logs a warning",
			log.has(`add "mial" to the worker's queues`), name == "mail")
	}
}

func TestBatchesShareAGenericPlan(t *testing.T) {
	plans, err := jobq.GenericPlans(worker(t, jobq.Queues{"any": 1}))
	equal(t, "GenericPlans() error", err, nil)
	equal(t, "generic plans", plans, int64(3)) // PostgreSQL always starts with five custom plans
}

func TestDirectConnectionPreparesFrequentStatements(t *testing.T) {
	w := worker(t, jobq.Queues{"any": 1})
	for range 2 {
		runs, err := jobq.PreparedRuns(w, "SELECT")
		equal(t, "PreparedRuns() error", err, nil)
		equal(t, "prepared statement executions", runs, int64(2))
	}

	// Simulate a pooler that passes the PID check but loses prepared statements.
	_, err := jobq.PreparedRuns(w, "DEALLOCATE ALL")
	equal(t, "a lost prepared statement causes an error", err != nil, true)
	_, err = jobq.PreparedRuns(w, "DEALLOCATE ALL")
	equal(t, "error after falling back to unprepared statements", err, nil)
}
