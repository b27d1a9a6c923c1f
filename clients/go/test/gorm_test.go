package jobq_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"jobq"
)

func TestHandleInWritesOnceWithGORM(t *testing.T) {
	q := queue(t, ", backoff => 'fixed', backoff_base => '0'")
	run(t, "CREATE TABLE account AS SELECT 100 AS balance")
	defer run(t, "DROP TABLE account")
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: stdlib.OpenDBFromPool(pool)}))
	if err != nil {
		t.Fatal(err)
	}
	begin := func(ctx context.Context, run func(*gorm.DB, jobq.DB) error) error {
		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return run(tx, jobq.SQL(tx.Statement.ConnPool))
		})
	}
	charge := jobq.Define[int]("charge", q)
	w := worker(t, jobq.Queues{q: 1})
	jobq.HandleIn(w, charge, begin,
		func(_ context.Context, amount int, job *jobq.Job, tx *gorm.DB) (any, error) {
			err := tx.Exec("UPDATE account SET balance = balance - ?", amount).Error
			if job.Attempt == 1 {
				return nil, errRollback
			}
			return nil, err
		})
	start(t, w)
	id, err := charge.Enqueue(ctx, pool, 30)
	equal(t, "error", err, nil)
	untilValue(t, "completed 2", "SELECT state || ' ' || attempt FROM jobq.job($1)", id)
	equal(t, "balance", value(t, "SELECT balance FROM account"), 70)
}
