package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// withRiver benchmarks River. The default variant uses 100 workers, as in River's README, and the
// tuned variant uses the settings from "river bench".
type withRiver struct{}

func init() { peers["river"] = withRiver{} }

type riverSettings struct {
	MaxWorkers        int
	FetchCooldown     time.Duration
	FetchPollInterval time.Duration
}

var riverVariants = map[string]riverSettings{
	"default": {MaxWorkers: 100},
	"tuned":   {MaxWorkers: 2000, FetchCooldown: 2 * time.Millisecond, FetchPollInterval: 20 * time.Millisecond},
	// With few workers, River's fetch cooldown limits throughput, so the realistic workloads use
	// the shortest cooldown allowed.
	"short cooldown": {MaxWorkers: slots, FetchCooldown: time.Millisecond, FetchPollInterval: 20 * time.Millisecond},
}

type compareArgs Payload

func (compareArgs) Kind() string { return "compare" }

type compareWorker struct {
	river.WorkerDefaults[compareArgs]
	run func(Payload)
}

func (w *compareWorker) Work(_ context.Context, job *river.Job[compareArgs]) error {
	w.run(Payload(job.Args))
	return nil
}

func (withRiver) setup(ctx context.Context, variant string) (any, error) {
	pool, err := newPool(ctx)
	if err != nil {
		return nil, err
	}
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), nil)
	if err != nil {
		return nil, err
	}
	_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	s := riverVariants[variant]
	settings := map[string]any{"MaxWorkers": s.MaxWorkers}
	if s.FetchCooldown > 0 {
		settings["FetchCooldown"], settings["FetchPollInterval"] = s.FetchCooldown.String(), s.FetchPollInterval.String()
	}
	return settings, err
}

type riverProducer struct{ client *river.Client[pgx.Tx] }

func (withRiver) producer(ctx context.Context, variant string) (producer, error) {
	pool, err := newPool(ctx)
	if err != nil {
		return nil, err
	}
	// A producer sends at most one notification per FetchCooldown, so it needs that setting too.
	s := riverVariants[variant]
	client, err := river.NewClient(riverpgxv5.New(pool),
		&river.Config{FetchCooldown: s.FetchCooldown, FetchPollInterval: s.FetchPollInterval})
	return riverProducer{client}, err
}

func (p riverProducer) one(ctx context.Context, job Payload) error {
	_, err := p.client.Insert(ctx, compareArgs(job), nil)
	return err
}

func (p riverProducer) many(ctx context.Context, jobs []Payload) error {
	params := make([]river.InsertManyParams, len(jobs))
	for i, job := range jobs {
		params[i] = river.InsertManyParams{Args: compareArgs(job)}
	}
	_, err := p.client.InsertManyFast(ctx, params)
	return err
}

func (withRiver) work(ctx context.Context, variant string, run func(Payload)) error {
	pool, err := newPool(ctx)
	if err != nil {
		return err
	}
	return runRiver[compareArgs](ctx, pool, variant, &compareWorker{run: run})
}

func runRiver[T river.JobArgs](ctx context.Context, pool *pgxpool.Pool, variant string,
	worker river.Worker[T]) error {
	workers := river.NewWorkers()
	river.AddWorker(workers, worker)
	s := riverVariants[variant]
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: s.MaxWorkers}},
		FetchCooldown:     s.FetchCooldown,
		FetchPollInterval: s.FetchPollInterval,
		Workers:           workers,
	})
	if err != nil {
		return err
	}
	if err := client.Start(ctx); err != nil {
		return err
	}
	select {}
}
