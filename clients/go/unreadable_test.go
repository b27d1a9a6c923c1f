package jobq_test

import (
	"context"
	"testing"

	"jobq"
)

const futureTag = `{"jobq_type": "Future", "value": 1}`

func TestRunAllInLeavesUnreadableJobsAlone(t *testing.T) {
	queues(t, "parents", "children")
	parent, child := jobq.Define[int]("do", "parents"), jobq.Define[int]("do", "children")
	w := worker(t, jobq.Queues{"parents": 1})
	jobq.Handle(w, parent, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return jobq.Run[any](ctx, job, "child", child, 0)
	})
	tx := must(pool.Begin(ctx))
	defer func() { _ = tx.Rollback(ctx) }()
	must(parent.Enqueue(ctx, tx, 0))
	must(tx.Exec(ctx, `SELECT jobq.enqueue('parents', '0', 'do',
		headers => jsonb_build_object('jobq_future', $1::text::jsonb))`, futureTag))
	check(w.RunAllIn(ctx, tx, 0))
	must(tx.Exec(ctx, `SELECT jobq.complete(job_id, token, $1::text::jsonb)
		FROM jobq.dequeue('children')`, futureTag))
	check(w.RunAllIn(ctx, tx, 0))
	var released int
	check(tx.QueryRow(ctx, `SELECT count(*) FROM jobq.jobs
		WHERE queue = 'parents' AND state = 'ready' AND attempt = 0`).Scan(&released))
	equal(t, "released jobs", released, 2)
}

func TestJobListsShowOnlyTaggedResultsPlainly(t *testing.T) {
	name := queue(t, "")
	run(t, "SELECT jobq.enqueue('"+name+`', '0', name, headers => '{"jobq_tags": "child"}')
		FROM unnest('{child,other}'::text[]) name`,
		"SELECT jobq.complete(job_id, token, '"+futureTag+"') FROM jobq.dequeue('"+name+"', 2)")
	listed, _, err := jobq.ListJobsPage(ctx, pool, name, jobq.JobFilter{}, "")
	check(err)
	queried := must(jobq.QueryJobs(ctx, pool, jobq.JobQuery{Queues: []string{name}}))
	for _, jobs := range [][]*jobq.JobInfo{listed, queried.Jobs} {
		results := map[string]string{}
		for _, job := range jobs {
			results[job.Name] = string(job.Result)
		}
		equal(t, "results", results,
			map[string]string{"child": "1", "other": `{"value": 1, "jobq_type": "Future"}`})
	}
}
