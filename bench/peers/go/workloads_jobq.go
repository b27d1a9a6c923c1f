package main

import (
	"context"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

// jobqWorkloads runs the realistic workloads on jobq, with default options.
type jobqWorkloads struct{ withJobq }

func init() { peers["workloads/jobq"] = jobqWorkloads{} }

var child = jobq.Define[int]("child", "children")

func (w jobqWorkloads) setup(ctx context.Context, variant string) (any, error) {
	_, err := w.withJobq.setup(ctx, variant)
	return struct{}{}, err
}

func runWorkload(ctx context.Context, pool *pgxpool.Pool, data Payload, job *jobq.Job) (any, error) {
	switch workload {
	case "progress":
		for i := range 3 {
			check(job.Log(fmt.Sprint("part ", i)))
			check(job.Progress(i))
		}
		return Payload{"n": data["n"]}, nil
	case "steps":
		for i := range 3 {
			step := func(context.Context) (int, error) { return i, nil }
			if _, err := jobq.Step(ctx, job, fmt.Sprint("s", i), step); err != nil {
				return nil, err
			}
		}
		return nil, nil
	case "children":
		return jobq.RunMany[int](ctx, job, "parts", child, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9})
	}
	return nil, basic(ctx, pool, data)
}

func (jobqWorkloads) work(ctx context.Context, _ string, count func(Payload)) error {
	pool := handlerPool(ctx)
	plain := func(ctx context.Context, data Payload, job *jobq.Job) (any, error) {
		result, err := runWorkload(ctx, pool, data, job)
		if err == nil {
			count(data)
		}
		return result, err
	}
	transactional := func(ctx context.Context, data Payload, _ *jobq.Job, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, insertRow, data["n"])
		count(data)
		return nil, err
	}

	queues := jobq.Queues{"q": slots}
	if workload == "children" {
		queues["children"] = slots
	}
	worker := jobq.NewWorker(os.Getenv("PEERS_URL"), queues)
	switch workload {
	case "transaction":
		jobq.HandleTx(worker, compare, pool, transactional)
	case "payload":
		typed := jobq.Define[report]("compare", "q")
		jobq.Handle(worker, typed, func(_ context.Context, data report, _ *jobq.Job) (any, error) {
			count(Payload{"n": data.N})
			return nil, nil
		})
	default:
		jobq.Handle(worker, compare, plain)
	}
	if workload == "children" {
		jobq.Handle(worker, child, func(_ context.Context, n int, _ *jobq.Job) (any, error) {
			return n, nil
		})
	}
	return worker.Run(ctx)
}
