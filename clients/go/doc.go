// Package jobq is the client for a fast, transactional job queue that runs inside PostgreSQL.
//
// # Enqueueing jobs
//
// Declare each kind of job with [Define], giving its payload type, name and queue. Enqueue it in
// the transaction that writes your data, so that both commit or roll back together:
//
//	var SendEmail = jobq.Define[Email]("send_email", "email")
//
//	id, err := SendEmail.Enqueue(ctx, tx, Email{To: "ada@example.org"})
//
// Pass a pgx connection, pool or transaction directly, or wrap a database/sql one with [SQL].
// Options such as [Delay], [Priority], [UniqueKey] and [GroupKey] control when the job runs.
// [Definition.Schedule] creates cron jobs.
//
// # Running jobs
//
// A [Worker] claims jobs and calls their handlers. This one runs up to 10 at a time:
//
//	worker := jobq.NewWorker(databaseURL, jobq.Queues{"email": 10})
//	jobq.Handle(worker, SendEmail,
//		func(ctx context.Context, email Email, job *jobq.Job) (any, error) {
//			return nil, deliver(ctx, email)
//		})
//	err := worker.RunUntilSignal()
//
// A failed job is retried with exponential backoff, for up to 25 attempts by default. Jobs can run
// more than once, so make handlers idempotent, or use [HandleTx] for database writes. Build durable
// workflows with [Step], [Job.Suspend], [RunMany] and [Start], and resume long jobs with
// [Job.SaveCheckpoint].
//
// # Managing queues
//
// [CreateQueue] configures retries, limits and retention. Inspect jobs with [GetJob], [ListJobs],
// [QueryJobs] and [ExplainJob]. Like enqueueing, these calls run in the transaction that you pass.
//
// # Testing
//
// [Perform] calls a handler without a database, [Definition.Enqueued] shows what your code has
// enqueued, and [Worker.RunAll] runs those jobs.
//
// In the examples, pool is a *pgxpool.Pool, and the helpers must and check panic on errors.
package jobq
