package main

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
)

// riverWorkloads runs the realistic workloads on River.
type riverWorkloads struct{ withRiver }

func init() { peers["workloads/river"] = riverWorkloads{} }

func (report) Kind() string { return compareArgs{}.Kind() }

func (riverWorkloads) work(ctx context.Context, variant string, count func(Payload)) error {
	pool := handlerPool(ctx)
	handler := func(ctx context.Context, job *river.Job[compareArgs]) error {
		data := Payload(job.Args)
		defer count(data)
		if workload != "transaction" {
			return basic(ctx, pool, data)
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, insertRow, data["n"]); err != nil {
				return err
			}
			_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
			return err
		})
	}
	queuePool, err := newPool(ctx)
	if err != nil {
		return err
	}
	if workload == "payload" {
		return runRiver(ctx, queuePool, variant,
			river.WorkFunc(func(_ context.Context, job *river.Job[report]) error {
				count(Payload{"n": job.Args.N})
				return nil
			}))
	}
	return runRiver(ctx, queuePool, variant, river.WorkFunc(handler))
}
