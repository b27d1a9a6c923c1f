package jobq_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
	"jobq/test/drivers"
)

func TestEnqueueIsTransactionalWithEveryDriver(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[mail]("send", name)
	if value(t, "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "false" {
		t.Setenv("PGSSLMODE", "disable") // lib/pq requires SSL by default
	}
	all, err := drivers.Open("", pgx.QueryExecModeCacheStatement)
	if err != nil {
		t.Fatal(err)
	}
	for driver, transaction := range all {
		t.Run(driver, func(t *testing.T) {
			to := mail{`Ünï "?" $1 \ ` + driver}
			add := func(db jobq.DB) error {
				_, err := kind.Enqueue(ctx, db, to, jobq.Delay(time.Hour), jobq.Headers(map[string]any{"trace": 7}))
				if err == nil {
					_, err = kind.EnqueueMany(ctx, db, []mail{to, to}, jobq.GroupKeys("a,\"", ""), jobq.Priority(5))
				}
				if err != nil {
					t.Fatal(err)
				}
				sent, err := kind.Enqueued(ctx, db)
				if err != nil || len(sent) != 3 || sent[0] != to {
					t.Errorf("Enqueued() = %v, %v, want the 3 uncommitted payloads", sent, err)
				}
				return nil
			}
			if err := transaction(ctx, func(db jobq.DB) error { _ = add(db); return errRollback }); !errors.Is(err, errRollback) {
				t.Error(err)
			}
			equal(t, "jobs after a rollback", value(t, "SELECT count(*) FROM jobq.jobs WHERE queue = $1", name), 0)
			if err := transaction(ctx, add); err != nil {
				t.Error(err)
			}
			equal(t, "jobs after a commit", value(t, `SELECT string_agg(concat_ws(' ', state, name, priority, group_key, headers), '; ' ORDER BY job_id)
				FROM jobq.jobs WHERE queue = $1 AND payload ->> 'to' = $2`, name, to.To), `delayed send 1000 {"trace": 7}; ready send 5 a,"; ready send 5`)
			run(t, "SELECT jobq.purge_queue('"+name+"')")
		})
	}
}
