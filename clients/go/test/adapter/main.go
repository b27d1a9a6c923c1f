// This program is the Go adapter for the conformance tests. See clients/conformance/README.md.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
	"jobq/test/drivers"
)

type object = map[string]any

// payload is a list of actions for the handler to perform, each an object with a single key.
type payload = []map[string]json.RawMessage

var (
	ctx    = context.Background()
	url    = os.Getenv("JOBQ_URL")
	me     = os.Getenv("JOBQ_WORKER")
	output sync.Mutex
	worker *jobq.Worker
	ended  = make(chan struct{})
	pool   *pgxpool.Pool
	opened map[string]drivers.Transaction
)

func tell(line object) {
	text, err := json.Marshal(line)
	if err != nil {
		panic(err)
	}
	output.Lock()
	defer output.Unlock()
	fmt.Printf("%s\n", text)
}

// interval parses a duration such as "1 hour" or "500 ms".
func interval(text string) time.Duration {
	units := map[string]time.Duration{"ms": time.Millisecond, "s": time.Second, "min": time.Minute, "hour": time.Hour, "day": 24 * time.Hour}
	number, unit, _ := strings.Cut(text, " ")
	n, err := strconv.ParseFloat(number, 64)
	scale, ok := units[unit]
	if !ok {
		scale, ok = units[strings.TrimSuffix(unit, "s")]
	}
	if err != nil || !ok && n != 0 {
		panic("not an interval: " + text)
	}
	return time.Duration(n * float64(scale))
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// Job handlers

// mark is a context key for checking that handlers inherit values from Run's context.
type mark struct{}

// startedChildren is a context key for the handles of a run's child jobs, by step name.
type startedChildren struct{}

// wrapper is an error whose message omits its cause.
type wrapper struct{ cause error }

func (wrapper) Error() string   { return "no invoice " + strings.Repeat("x", 20000) }
func (w wrapper) Unwrap() error { return w.cause }

// actOn performs an action that is given as an object with a single key.
func actOn(ctx context.Context, job *jobq.Job, tx pgx.Tx, action json.RawMessage, result *any) error {
	for name, value := range convert[map[string]json.RawMessage](action) {
		return act(ctx, job, tx, name, value, result)
	}
	return nil
}

func act(ctx context.Context, job *jobq.Job, tx pgx.Tx, name string, value json.RawMessage, result *any) error {
	var text string
	var number int
	var list []json.RawMessage
	switch value[0] {
	case '"':
		must(json.Unmarshal(value, &text))
		text = strings.NewReplacer("{nul}", "\x00", "{long}", strings.Repeat("é", 20000)).Replace(text)
	case '[':
		must(json.Unmarshal(value, &list))
	default:
		_ = json.Unmarshal(value, &number)
	}
	pause := time.Duration(number) * time.Millisecond
	switch name {
	case "first":
		if job.Attempt == 1 {
			return actOn(ctx, job, tx, value, result)
		}
	case "sleep":
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	case "deaf":
		time.Sleep(pause)
	case "block":
		time.Sleep(pause)
	case "return":
		return json.Unmarshal([]byte(strings.ReplaceAll(string(value), "{worker}", me)), result)
	case "returned":
		must(json.Unmarshal(list[0], &name))
		*result = act(ctx, job, tx, name, list[1], result)
	case "bad_result":
		*result = "a\x00b"
	case "fail":
		return errors.New(text)
	case "cause":
		return wrapper{errors.New(text)}
	case "fail_until":
		if job.Attempt < number {
			return errors.New("too early")
		}
	case "retry_in":
		return jobq.RetryIn(interval(text), errors.New("not now"))
	case "discard":
		return jobq.Discard(text)
	case "snooze":
		return jobq.Snooze(interval(text))
	case "cool_down":
		must(json.Unmarshal(list[0], &text))
		if string(list[1]) == `"group"` {
			return jobq.CoolDownGroup(interval(text))
		}
		return jobq.CoolDownQueue(interval(text))
	case "log":
		if text != "" {
			return job.Log(text)
		}
		return job.Log(value)
	case "logs":
		for n := 1; n <= number; n++ {
			must(job.Log(n))
		}
	case "set_cost":
		return job.SetCost(number)
	case "progress":
		return job.Progress(value)
	case "step":
		must(json.Unmarshal(list[0], &text))
		stored, err := jobq.Step(ctx, job, text, func(context.Context) (json.RawMessage, error) {
			tell(object{"event": "step", "job": fmt.Sprint(job.ID), "name": text})
			return list[1], nil
		})
		if err == nil {
			tell(object{"event": "stepped", "job": fmt.Sprint(job.ID), "name": text, "value": stored})
		}
		return err
	case "save_checkpoint":
		if text != "" {
			return job.SaveCheckpoint(ctx, text)
		}
		return job.SaveCheckpoint(ctx, value)
	case "checkpoint":
		saved, _, err := jobq.Checkpoint[any](ctx, job)
		tell(object{"event": "checkpoint", "job": fmt.Sprint(job.ID), "value": saved})
		return err
	case "bad_step":
		return act(ctx, job, tx, "step", fmt.Appendf(nil, `[%s, "a\u0000b"]`, value), result)
	case "catch":
		must(json.Unmarshal(list[0], &name))
		_ = act(ctx, job, tx, name, list[1], result)
	case "rescue":
		must(json.Unmarshal(list[0], &name))
		err := act(ctx, job, tx, name, list[1], result)
		var step any
		failed, ok := errors.AsType[*jobq.StepFailed](err)
		if ok {
			step = failed.Step
		} else if !errors.As(err, new(*jobq.ChildFailed)) {
			return err
		}
		tell(object{
			"event": "rescued", "job": fmt.Sprint(job.ID), "step": step, "message": err.Error(),
			"interrupted": failed != nil && failed.Interrupted,
		})
	case "finally":
		must(json.Unmarshal(list[0], &name))
		err := act(ctx, job, tx, name, list[1], result)
		return errors.Join(err, act(ctx, job, tx, "step", []byte(`["cleanup", null]`), result))
	case "undo":
		var first []json.RawMessage
		must(json.Unmarshal(list[0], &first))
		must(json.Unmarshal(first[0], &name))
		err := act(ctx, job, tx, name, first[1], result)
		if err != nil {
			_ = act(ctx, job, tx, "catch", list[1], result)
		}
		return err
	case "last_attempt":
		tell(object{
			"event": "last_attempt", "job": fmt.Sprint(job.ID), "label": text,
			"value": job.IsLastAttempt(),
		})
	case "start":
		must(json.Unmarshal(list[0], &text))
		kind := definition("do", convert[string](list[1]), nil)
		child, err := jobq.Start[any](ctx, job, text, kind, list[2])
		ctx.Value(startedChildren{}).(*sync.Map).Store(text, child)
		return err
	case "result":
		child, _ := ctx.Value(startedChildren{}).(*sync.Map).Load(text)
		got, err := child.(*jobq.ChildHandle[any]).Result(ctx)
		if err == nil {
			tell(object{"event": "stepped", "job": fmt.Sprint(job.ID), "name": text, "value": got})
		}
		return err
	case "in_step":
		must(json.Unmarshal(list[0], &text))
		must(json.Unmarshal(list[1], &name))
		_, err := jobq.Step(ctx, job, text, func(ctx context.Context) (any, error) {
			var stepResult any
			err := act(ctx, job, tx, name, list[2], &stepResult)
			return stepResult, err
		})
		return err
	case "limited":
		must(json.Unmarshal(list[0], &text))
		_, err := jobq.Step(ctx, job, text, func(ctx context.Context) (stepResult any, err error) {
			tell(object{"event": "step", "job": fmt.Sprint(job.ID), "name": text})
			err = act(ctx, job, tx, convert[string](list[2]), list[3], &stepResult)
			return stepResult, err
		}, jobq.MaxAttempts(convert[int](list[1])))
		return err
	case "continue":
		if delay := convert[string](list[1]); delay != "" {
			return job.ContinueAsNew(ctx, convert[payload](list[0]), jobq.Delay(interval(delay)))
		}
		return job.ContinueAsNew(ctx, convert[payload](list[0]))
	case "tally":
		counts := convert[[]int](list[0])
		*result = counts
		return tally(ctx, job, counts, convert[int](list[1]))
	case "suspend":
		var limit *string
		must(json.Unmarshal(list[0], &text))
		must(json.Unmarshal(list[1], &limit))
		timeout := jobq.Forever
		if limit != nil {
			timeout = cmp.Or(interval(*limit), jobq.NoWait)
		}
		var sent any
		_, err := job.Suspend(ctx, text, timeout, &sent)
		if err == nil {
			tell(object{"event": "signal", "job": fmt.Sprint(job.ID), "name": text, "payload": sent})
		}
		return err
	case "suspend_until":
		_, err := job.Suspend(ctx, "timer", time.Until(timestamp(convert[any](value))), nil)
		return err
	case "any_of":
		var names []string
		var limit string
		var sent any
		must(json.Unmarshal(list[0], &text))
		must(json.Unmarshal(list[1], &names))
		must(json.Unmarshal(list[2], &limit))
		first, err := job.SuspendAny(ctx, text, names, cmp.Or(interval(limit), jobq.NoWait), &sent)
		if err == nil {
			tell(object{"event": "signal", "job": fmt.Sprint(job.ID), "name": map[bool]any{true: first}[first != ""], "payload": sent})
		}
		return err
	case "run", "run_many":
		return runChildren(ctx, job, name == "run_many", list)
	case "sql", "swallow":
		var err error
		text = strings.ReplaceAll(text, "{worker}", me)
		if tx != nil {
			_, err = tx.Exec(ctx, text)
		} else {
			_, err = pool.Exec(ctx, text)
		}
		if name == "sql" {
			return err
		}
	case "mark":
		tell(object{"event": "marked", "job": fmt.Sprint(job.ID), "found": ctx.Value(mark{})})
	case "big_result":
		*result = strings.Repeat("x", number)
	case "parallel":
		_, err := parallel(list, func(action json.RawMessage) (json.RawMessage, error) {
			return nil, actOn(ctx, job, tx, action, new(any))
		})
		return err
	case "sequence":
		for _, action := range list {
			if err := actOn(ctx, job, tx, action, result); err != nil {
				return err
			}
		}
	case "after":
		time.Sleep(time.Duration(convert[int](list[0])) * time.Millisecond)
		return actOn(ctx, job, tx, list[1], result)
	case "program":
		value, err := runProgram(ctx, job, tx, list[0], convert[string](list[1]))
		*result = value
		return err
	case "exit":
		os.Exit(number)
	default:
		return fmt.Errorf("unknown action %q", name)
	}
	return nil
}

func tally(ctx context.Context, job *jobq.Job, counts []int, roundsLeft int) error {
	for range 10 {
		var sent [2]int
		if _, err := job.Suspend(ctx, "m", jobq.Forever, &sent); err != nil {
			return err
		}
		sender, n := sent[0], sent[1]
		if n != counts[sender] {
			return jobq.Discard(fmt.Sprintf("%d sent %d out of order", sender, n))
		}
		counts[sender]++
	}
	if roundsLeft == 1 {
		return nil
	}
	return job.ContinueAsNew(ctx, payload{{"tally": convert[raw]([]any{counts, roundsLeft - 1})}})
}

func runChildren(ctx context.Context, job *jobq.Job, many bool, list []json.RawMessage) (err error) {
	var step, queue string
	var given, defaults object
	var value any
	must(json.Unmarshal(list[0], &step))
	must(json.Unmarshal(list[1], &queue))
	must(json.Unmarshal(list[3], &given))
	if len(list) > 4 {
		must(json.Unmarshal(list[4], &defaults))
	}
	child := definition("do", queue, defaults)
	if many {
		var payloads []json.RawMessage
		must(json.Unmarshal(list[2], &payloads))
		value, err = jobq.RunMany[any](ctx, job, step, child, payloads,
			options[jobq.ChildOption](given)...)
	} else {
		value, err = jobq.Run[any](ctx, job, step, child, list[2],
			options[jobq.ChildOption](given)...)
	}
	if err == nil {
		tell(object{"event": "stepped", "job": fmt.Sprint(job.ID), "name": step, "value": value})
	}
	return err
}

func play(ctx context.Context, actions payload, job *jobq.Job, tx pgx.Tx) (result any, err error) {
	id := fmt.Sprint(job.ID)
	var group any
	if job.GroupKey != "" {
		group = job.GroupKey
	}
	tell(object{
		"event": "started", "job": id, "attempt": job.Attempt, "name": job.Name, "group": group,
		"priority": job.Priority, "enqueued_at": job.EnqueuedAt.UnixMilli(),
		"round": job.Round, "key": job.IdempotencyKey(),
	})
	var once sync.Once
	aborted := func() {
		if reason := job.Reason(); reason != "" {
			once.Do(func() { tell(object{"event": "aborted", "job": id, "reason": reason}) })
		}
	}
	over := make(chan struct{})
	go func() {
		select {
		case <-ctx.Done():
			aborted()
		case <-over:
		}
	}()
	defer func() {
		close(over)
		aborted()
		how := "returned"
		if err != nil {
			how = "raised"
		}
		tell(object{"event": "ended", "job": id, "how": how})
	}()
	actionCtx := context.WithValue(ctx, startedChildren{}, &sync.Map{})
	for _, action := range actions {
		for name, value := range action {
			if err = act(actionCtx, job, tx, name, value, &result); err != nil {
				return nil, err
			}
		}
	}
	return result, nil
}

func playChunk(ctx context.Context, payloads []payload, jobs []*jobq.Job) (outcomes []any, _ error) {
	tell(object{"event": "chunk", "size": len(jobs)})
	for _, actions := range payloads {
		if len(actions) > 0 && actions[0]["poison"] != nil {
			return nil, errors.New("poison")
		}
	}
	for i, actions := range payloads {
		outcome, err := play(ctx, actions, jobs[i], nil)
		if err != nil {
			outcome = err
		}
		outcomes = append(outcomes, outcome)
	}
	return outcomes, nil
}

// Commands from the test runner

func follow(c command) {
	id, err := strconv.ParseInt(c.Job, 10, 64)
	must(err)
	lines, last := 0, json.RawMessage("null")
	must(jobq.Follow(ctx, pool, id, c.After, func(line jobq.LogLine) error {
		if lines, last = lines+1, line.Line; line.LineNo <= 10 {
			tell(object{"event": "line", "line_no": line.LineNo, "attempt": line.Attempt, "line": line.Line})
		}
		return nil
	}))
	tell(object{"event": "followed", "lines": lines, "last": last})
}

type command struct {
	ID               any
	Cmd              string
	Queue            string
	Name             *string
	Payload          json.RawMessage
	Payloads         []json.RawMessage
	Signals          [][2]json.RawMessage
	Members          []json.RawMessage
	Options          object
	Defaults         object
	Driver           string
	End              string
	ScheduleName     string `json:"schedule_name"`
	Cron             string
	Job              string
	Queues           jobq.Queues
	Call, Key, Ahead string
	Timeout, Every   int
	Hook             string
	After            int64
	Jobs             json.RawMessage // commands for run_all, ids for delete_jobs
	Events           []jobq.EventName
	Grace            *int
	Wait             *bool
}

func stringsOf(ids []int64) []string {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = fmt.Sprint(id)
	}
	return list
}

var errRollback = errors.New("rollback")

func execute(c command) (result any, err error) {
	name := "do"
	if c.Name != nil {
		name = *c.Name
	}
	kind := definition(name, c.Queue, c.Defaults)
	var do func(db jobq.DB) error
	switch c.Cmd {
	case "enqueue":
		do = func(db jobq.DB) error {
			id, err := kind.Enqueue(ctx, db, c.Payload,
				options[jobq.EnqueueOption](c.Options)...)
			result = fmt.Sprint(id)
			return err
		}
	case "enqueue_many":
		kind = withHeaders(kind, c.Options)
		do = func(db jobq.DB) error {
			ids, err := kind.EnqueueMany(ctx, db, c.Payloads,
				options[jobq.EnqueueManyOption](c.Options)...)
			result = stringsOf(ids)
			return err
		}
	case "enqueue_each":
		return enqueueEach(kind, c), nil
	case "batch":
		do = func(db jobq.DB) error {
			batch, err := kind.OpenBatch(ctx, db, c.Payload,
				options[jobq.EnqueueOption](c.Options)...)
			if err == nil {
				_, err = kind.EnqueueMany(ctx, db, c.Members, jobq.Batch(batch))
			}
			if err == nil {
				_, err = jobq.CloseBatch(ctx, db, batch)
			}
			result = fmt.Sprint(batch)
			return err
		}
	case "schedule":
		list := options[jobq.ScheduleOption](c.Options)
		if c.ScheduleName != "" {
			list = append(list, jobq.ScheduleName(c.ScheduleName))
		}
		do = func(db jobq.DB) error { return kind.Schedule(ctx, db, c.Cron, c.Payload, list...) }
	case "signal":
		do = func(db jobq.DB) error {
			id, err := strconv.ParseInt(c.Job, 10, 64)
			if err == nil {
				result, err = jobq.Signal(ctx, db, id, name, c.Payload)
			}
			return err
		}
	case "enqueued":
		do = func(db jobq.DB) error { result, err = kind.Enqueued(ctx, db); return err }
	case "client":
		do = func(db jobq.DB) error { result, err = useClient(db, c); return err }
	case "run_all":
		c.End = "rollback"
		do = func(db jobq.DB) error { result, err = runInTransaction(db, c); return err }
	case "perform":
		return perform(c)
	case "shard_of":
		return jobq.ShardOf(jobID(c.Job))
	case "follow":
		go follow(c)
		return nil, nil
	case "subscribe":
		return nil, subscribe(c)
	case "middleware":
		sealing.Store(true)
		return nil, nil
	case "start":
		return nil, startWorker(c)
	case "set_queues":
		return nil, worker.SetQueues(c.Queues)
	case "health":
		return worker.Health(), nil
	case "stop":
		if c.Grace != nil {
			worker.Stop(time.Duration(*c.Grace) * time.Millisecond)
		} else {
			worker.Stop()
		}
		if c.Wait == nil || *c.Wait {
			<-ended
		}
		return nil, nil
	default:
		return nil, errors.New("unknown command " + c.Cmd)
	}
	if c.Driver == "" {
		c.Driver = "pgx"
	}
	err = opened[c.Driver](ctx, func(db jobq.DB) error {
		if err := do(db); err != nil || c.End != "rollback" {
			return err
		}
		return errRollback
	})
	if err == errRollback {
		err = nil
	}
	return result, err
}

func startWorker(c command) error {
	list := []jobq.WorkerOption{jobq.Name(me)}
	if ms, ok := c.Options["stop_after"].(float64); ok {
		list = append(list, jobq.StopAfter(time.Duration(ms)*time.Millisecond))
	}
	if version, ok := c.Options["version"].(string); ok {
		list = append(list, jobq.Version(version))
	}
	if ms, ok := c.Options["stuck_after"].(float64); ok {
		list = append(list, jobq.StuckAfter(time.Duration(ms)*time.Millisecond))
	}
	if ms, ok := c.Options["heartbeat_interval"].(float64); ok {
		list = append(list, jobq.HeartbeatInterval(time.Duration(ms)*time.Millisecond))
	}
	if jobs, ok := c.Options["prefetch"].(float64); ok {
		list = append(list, jobq.Prefetch(int(jobs)))
	}
	if which, ok := c.Options["groups"].(string); ok {
		list = append(list, jobq.Groups(jobq.GroupSize(which)))
	}
	if c.Options["session_liveness"] == true {
		list = append(list, jobq.SessionLiveness())
	}
	if c.Options["poll"] == true {
		list = append(list, jobq.Poll())
	}
	if sealing.Load() {
		list = append(list, jobq.AroundJob(observe))
	}
	if c.Options["until_empty"] == true {
		list = append(list, jobq.UntilEmpty())
	}
	if jobs, ok := c.Options["max_jobs"].(float64); ok {
		list = append(list, jobq.MaxJobs(int(jobs)))
	}
	if bytes, ok := c.Options["max_memory"].(float64); ok {
		list = append(list, jobq.MaxMemory(int64(bytes)))
	}
	if urls, ok := c.Options["urls"].([]any); ok {
		var calls atomic.Int32
		worker = jobq.NewWorker(func(context.Context) (*pgx.ConnConfig, error) {
			if n := int(calls.Add(1)); n < len(urls) {
				return pgx.ParseConfig(urls[n-1].(string))
			}
			return pgx.ParseConfig(urls[len(urls)-1].(string))
		}, c.Queues, list...)
	} else {
		worker = jobq.NewWorker(url, c.Queues, list...)
	}
	plain := func(ctx context.Context, p payload, job *jobq.Job) (any, error) { return play(ctx, p, job, nil) }
	jobq.Handle(worker, define[payload]("do", "*"), plain)
	jobq.Handle(worker, jobq.Define[payload]("strict", "*"), plain)
	declared, _ := c.Options["declare"].([]any)
	for _, entry := range convert[[][]any](declared) {
		name, queue := entry[0].(string), entry[1].(string)
		if len(entry) > 2 {
			limits := entry[2].(object)
			if ms, ok := limits["timeout"]; ok {
				limits["timeout"] = object{"ms": ms}
			}
			kind := jobq.Define[payload](name, queue, options[jobq.EnqueueOption](limits)...)
			jobq.Handle(worker, kind, plain)
			continue
		}
		jobq.Handle(worker, jobq.Define[payload](name, queue),
			func(context.Context, payload, *jobq.Job) (any, error) { return queue, nil })
	}
	if name, ok := c.Options["also"].(string); ok {
		jobq.Handle(worker, jobq.Define[payload](name, "*"), plain)
	}
	if chunk, ok := c.Options["chunk"].([]any); ok {
		size, wait := int(chunk[0].(float64)), time.Duration(chunk[1].(float64))*time.Millisecond
		jobq.HandleMany(worker, define[payload]("many", "q"), size, wait, playChunk)
	}
	jobq.HandleTx(worker, define[payload]("tx", "*"), pool, play)
	refuse := func(context.Context, func(pgx.Tx, jobq.DB) error) error {
		return errors.New("no such tenant")
	}
	jobq.HandleIn(worker, define[payload]("refused", "*"), refuse, play)
	if port, ok := c.Options["health"].(float64); ok {
		go func() { must(http.ListenAndServe(fmt.Sprintf("127.0.0.1:%d", int(port)), worker)) }()
	}
	outer, cancel := context.WithCancel(context.WithValue(ctx, mark{}, "start"))
	run := worker.RunUntilSignal
	if c.Options["embedded"] == true {
		run = func() error { return worker.Run(outer) }
	}
	// This is needed even with RunUntilSignal, in case SIGTERM arrives before its goroutine starts.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	go func() {
		<-signals
		cancel()
		worker.Stop()
	}()
	go func() {
		must(run())
		tell(object{"event": "exit", "healthy": worker.Health().Healthy})
		close(ended)
		time.Sleep(50 * time.Millisecond) // allow time to send the response to "stop"
		os.Exit(0)
	}()
	return nil
}

func main() {
	config, err := pgxpool.ParseConfig(url)
	must(err)
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	config.MaxConns = 4
	pool, err = pgxpool.NewWithConfig(ctx, config)
	must(err)
	opened, err = drivers.Open(url, pgx.QueryExecModeExec)
	must(err)
	names := []string{}
	for name := range opened {
		names = append(names, name)
	}
	slices.Sort(names)
	tell(object{"event": "up", "drivers": names, "lacks": []string{"enabled"}})
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var c command
		must(json.Unmarshal(lines.Bytes(), &c))
		go func() {
			result, err := execute(c)
			if err == nil {
				tell(object{"id": c.ID, "result": result})
				return
			}
			failure := object{"message": err.Error()}
			if e, ok := errors.AsType[*pgconn.PgError](err); ok {
				failure["sqlstate"] = e.Code
			}
			tell(object{"id": c.ID, "error": failure})
		}()
	}
	os.Exit(0)
}
