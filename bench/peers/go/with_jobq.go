package main

import (
	"context"
	"os"

	"github.com/jackc/pgx/v5"

	"jobq"
)

// withJobq benchmarks jobq's Go library with default options.
type withJobq struct{}

func init() { peers["jobq"] = withJobq{} }

var compare = jobq.Define[Payload]("compare", "q")

func (withJobq) setup(ctx context.Context, _ string) (any, error) {
	db, err := pgx.Connect(ctx, os.Getenv("PEERS_URL"))
	if err != nil {
		return nil, err
	}
	if _, err := db.Exec(ctx, "CREATE EXTENSION jobq"); err != nil {
		return nil, err
	}
	_, err = db.Exec(ctx, "SELECT jobq.create_queue('q')")
	return map[string]any{"queues": jobq.Queues{"q": 100}}, err
}

type jobqProducer struct{ db jobq.DB }

func (withJobq) producer(ctx context.Context, _ string) (producer, error) {
	if os.Getenv("PEERS_POOL") != "" {
		pool, err := newPool(ctx)
		return jobqProducer{pool}, err
	}
	db, err := pgx.Connect(ctx, os.Getenv("PEERS_URL"))
	return jobqProducer{db}, err
}

func (p jobqProducer) one(ctx context.Context, job Payload) error {
	_, err := compare.Enqueue(ctx, p.db, job)
	return err
}

func (p jobqProducer) many(ctx context.Context, jobs []Payload) error {
	var options []jobq.EnqueueManyOption
	if jobs[0]["group"] != nil {
		keys := make([]string, len(jobs))
		for i, job := range jobs {
			keys[i] = job["group"].(string)
		}
		options = append(options, jobq.GroupKeys(keys...))
	}
	_, err := compare.EnqueueMany(ctx, p.db, jobs, options...)
	return err
}

func (withJobq) work(ctx context.Context, _ string, run func(Payload)) error {
	worker := jobq.NewWorker(os.Getenv("PEERS_URL"), jobq.Queues{"q": 100})
	jobq.Handle(worker, compare, func(_ context.Context, payload Payload, _ *jobq.Job) (any, error) {
		run(payload)
		return nil, nil
	})
	return worker.Run(ctx)
}
