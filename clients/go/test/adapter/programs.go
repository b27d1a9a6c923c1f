package main

// This file interprets the random workflows of clients/conformance/programs.py with ordinary Go.
// The README in that directory describes the nodes.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

// raw carries the programs' values, so that their key order is preserved.
type raw = json.RawMessage

var programJob = jobq.Define[payload]("do", "q")

// program is one run of a workflow, at some position in its loops.
type program struct {
	job     *jobq.Job
	tx      pgx.Tx
	suffix  string
	aborted *atomic.Bool
}

func runProgram(ctx context.Context, job *jobq.Job, tx pgx.Tx, body raw, suffix string) (raw, error) {
	return program{job, tx, suffix, &atomic.Bool{}}.sequence(ctx, raw("null"), body)
}

var timedWait = regexp.MustCompile(`\["wait", ?"([^"]*)", ?\d`)

func perform(c command) (any, error) {
	w := jobq.NewWorker(url, jobq.Queues{"q": 1})
	jobq.Handle(w, programJob, func(ctx context.Context, p payload, job *jobq.Job) (any, error) {
		return play(ctx, p, job, nil)
	})
	var signals []jobq.PerformOption
	for _, pair := range c.Signals {
		signals = append(signals, jobq.Signals{convert[string](pair[0]): pair[1]})
	}
	// In Go, a wait only times out if the test says so.
	for _, match := range timedWait.FindAllSubmatch(c.Payload, -1) {
		signals = append(signals, jobq.Signals{string(match[1]): nil})
	}
	return jobq.Perform(ctx, w, programJob, convert[payload](c.Payload), signals...)
}

// once returns true only the first time, across all processes.
func once(name string) bool {
	return os.Mkdir(filepath.Join(os.Getenv("JOBQ_SCRATCH"), name), 0o700) == nil
}

// parallel runs each branch in a goroutine. It returns at the first error without waiting for the
// others, so that the library has to.
func parallel(branches []raw, run func(raw) (raw, error)) (raw, error) {
	values, done := make([]raw, len(branches)), make(chan error, len(branches))
	for i, branch := range branches {
		go func() {
			var err error
			values[i], err = run(branch)
			done <- err
		}()
	}
	for range branches {
		if err := <-done; err != nil {
			return nil, err
		}
	}
	return json.Marshal(values)
}

func (p program) sequence(ctx context.Context, value, body raw) (_ raw, err error) {
	for _, node := range convert[[][]raw](body) {
		if value, err = p.node(ctx, value, convert[string](node[0]), node[1:]); err != nil {
			return nil, err
		}
	}
	return value, nil
}

// node receives the previous node's value, and returns its own.
func (p program) node(ctx context.Context, value raw, kind string, args []raw) (raw, error) {
	switch kind {
	case "parallel":
		return parallel(convert[[]raw](args[0]),
			func(body raw) (raw, error) { return p.sequence(ctx, value, body) })
	case "try":
		return p.try(ctx, value, args[0], args[1], args[2])
	case "ignore":
		if result, err := p.sequence(ctx, value, args[0]); err == nil {
			return result, nil
		}
		return raw("null"), nil
	case "rescue":
		return p.rescue(ctx, value, args[0], args[1])
	case "continue":
		return nil, p.job.ContinueAsNew(ctx, p.childPayload(args[0]))
	}
	label := convert[string](args[0])
	switch kind {
	case "effect":
		return p.effect(ctx, value, label, convert[effectOptions](args[1]))
	case "step":
		return p.step(ctx, label,
			func(ctx context.Context) (raw, error) { return p.sequence(ctx, value, args[1]) })
	case "each":
		return p.each(ctx, label, convert[[]string](args[1]), args[2])
	case "wait":
		signal, timeout := raw("null"), time.Duration(convert[int](args[1]))*time.Millisecond
		_, err := p.job.Suspend(ctx, label, cmp.Or(timeout, jobq.Forever), &signal)
		return signal, err
	case "children":
		return p.children(ctx, label, convert[[]raw](args[1]))
	case "start":
		return p.start(ctx, value, label, args[1], args[2])
	case "pages":
		return p.pages(ctx, value, label, convert[int](args[1]))
	}
	return nil, errors.New("unknown node " + kind)
}

func (p program) step(
	ctx context.Context, label string, work func(context.Context) (raw, error),
	options ...jobq.StepOption,
) (raw, error) {
	id, name := fmt.Sprint(p.job.ID), label+p.suffix
	value, err := jobq.Step(ctx, p.job, name, func(ctx context.Context) (raw, error) {
		tell(object{"event": "step", "job": id, "name": name, "late": p.aborted.Load()})
		return work(ctx)
	}, options...)
	if err == nil {
		tell(object{"event": "stepped", "job": id, "name": name})
	}
	return value, err
}

type effectOptions struct {
	MS, Fail, Tries, Limit         int
	Abortable, Discard, Lost, Hold bool
}

func (p program) effect(ctx context.Context, value raw, label string, o effectOptions) (raw, error) {
	name := label + p.suffix
	record := func(ctx context.Context) (err error) {
		if p.tx != nil {
			_, err = p.tx.Exec(context.WithoutCancel(ctx),
				"INSERT INTO effect VALUES ($1, $2::text::json)", name, string(value))
		} else {
			tell(object{
				"event": "effect", "name": name, "value": value, "key": p.job.IdempotencyKey(),
			})
		}
		return err
	}
	work := func(ctx context.Context) (_ raw, err error) {
		sleep := map[bool]string{true: "sleep", false: "deaf"}[o.Abortable]
		if err = act(ctx, p.job, nil, sleep, convert[raw](o.MS), nil); err == nil && o.Lost {
			err = record(ctx)
		}
		if err != nil {
			return nil, err
		}
		for n := range o.Fail {
			if !once(fmt.Sprint("failed-", name, "-", n)) {
				continue
			}
			if o.Discard {
				return nil, jobq.Discard("injected failure in " + name)
			}
			return nil, errors.New("injected failure in " + name)
		}
		if o.Hold && once("held-"+label) {
			tell(object{"event": "holding", "job": fmt.Sprint(p.job.ID)})
			<-ctx.Done()
			tell(object{"event": "aborted", "job": fmt.Sprint(p.job.ID), "reason": p.job.Reason()})
			time.Sleep(20 * time.Millisecond) // for steps that were just about to start
			p.aborted.Store(true)
		}
		if !o.Lost {
			err = record(ctx)
		}
		return fmt.Appendf(nil, `{"name": %q, "id": 1}`, name), err
	}
	var options []jobq.StepOption
	if o.Limit > 0 {
		options = append(options, jobq.MaxAttempts(o.Limit))
	}
	for try := 1; ; try++ {
		if result, err := p.step(ctx, label, work, options...); err == nil || try >= o.Tries {
			return result, err
		}
	}
}

func (p program) rescue(ctx context.Context, value, body, fallback raw) (raw, error) {
	result, err := p.sequence(ctx, value, body)
	if failed, ok := errors.AsType[*jobq.StepFailed](err); ok {
		value = convert[raw]([]any{failed.Step, failed.Message, failed.Interrupted})
		return p.sequence(ctx, value, fallback)
	}
	if errors.As(err, new(*jobq.ChildFailed)) {
		return p.sequence(ctx, raw("[]"), fallback)
	}
	return result, err
}

func (p program) try(ctx context.Context, value, body, onError, cleanup raw) (result raw, err error) {
	defer func() {
		if _, cleanupErr := p.sequence(ctx, value, cleanup); cleanupErr != nil {
			err = cleanupErr
		}
	}()
	if result, err = p.sequence(ctx, value, body); err != nil {
		if _, err := p.sequence(ctx, value, onError); err != nil {
			return nil, err
		}
	}
	return result, err
}

func (p program) each(ctx context.Context, label string, keys []string, body raw) (raw, error) {
	loaded, err := p.step(ctx, label, func(context.Context) (raw, error) {
		var members [][]byte
		for _, key := range keys {
			members = append(members, fmt.Appendf(nil, "%q: 1", key))
		}
		return fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(","))), nil
	})
	tokens := json.NewDecoder(bytes.NewReader(loaded))
	_, _ = tokens.Token() // the opening brace
	for i := 0; err == nil && tokens.More(); i++ {
		key, _ := tokens.Token()
		_, _ = tokens.Token() // its value
		inner := p
		inner.suffix = fmt.Sprint(p.suffix, ".", i)
		_, err = inner.sequence(ctx, convert[raw](key), body)
	}
	return loaded, err
}

func (p program) children(ctx context.Context, label string, bodies []raw) (raw, error) {
	var payloads []payload
	for _, body := range bodies {
		payloads = append(payloads, p.childPayload(body))
	}
	results, err := jobq.RunMany[raw](ctx, p.job, label+p.suffix, programJob, payloads)
	if err != nil {
		return nil, err
	}
	tell(object{"event": "stepped", "job": fmt.Sprint(p.job.ID), "name": label + p.suffix})
	return json.Marshal(results)
}

func (p program) childPayload(body raw) payload {
	return payload{{"program": convert[raw]([]any{body, p.suffix})}}
}

func (p program) start(
	ctx context.Context, value raw, label string, childBody, body raw,
) (raw, error) {
	child, err := jobq.Start[raw](ctx, p.job, label+p.suffix, programJob, p.childPayload(childBody))
	if err != nil {
		return nil, err
	}
	meanwhile, err := p.sequence(ctx, value, body)
	if err != nil {
		return nil, err
	}
	result, err := child.Result(ctx)
	if err != nil {
		return nil, err
	}
	tell(object{"event": "stepped", "job": fmt.Sprint(p.job.ID), "name": label + p.suffix})
	return json.Marshal([]raw{result, meanwhile})
}

func (p program) pages(ctx context.Context, value raw, label string, count int) (raw, error) {
	last, _, err := jobq.Checkpoint[struct{ Page int }](ctx, p.job)
	must(err)
	for page := last.Page + 1; page <= count; page++ {
		if _, err := p.effect(ctx, value, fmt.Sprint(label, ".", page), effectOptions{}); err != nil {
			return nil, err
		}
		checkpoint := raw(fmt.Sprintf(`{"page": %d, "at": %q}`, page, label))
		if err := p.job.SaveCheckpoint(ctx, checkpoint); err != nil {
			return nil, err
		}
	}
	checkpoint, _, err := jobq.Checkpoint[raw](ctx, p.job)
	return checkpoint, err
}
