package jobq

// JobState is a job's state. There is no failed state: after a failed attempt, a job is either
// waiting for its retry or dead.
type JobState string

// The job states.
const (
	// Waiting for a worker, or for its turn in a group.
	StateReady JobState = "ready"
	// Waiting for its start time or next retry.
	StateDelayed JobState = "delayed"
	// Waiting for a signal or for child jobs.
	StateSuspended JobState = "suspended"
	// Waiting for dependencies or batch members.
	StatePending JobState = "pending"
	// Claimed by a worker.
	StateActive JobState = "active"
	// Finished successfully.
	StateCompleted JobState = "completed"
	// Failed permanently.
	StateDead JobState = "dead"
	// Cancelled before it could complete.
	StateCancelled JobState = "cancelled"
	// Still waiting when its time to live ran out.
	StateExpired JobState = "expired"
)

var jobStates = []JobState{
	StateReady, StateDelayed, StateSuspended, StatePending, StateActive,
	StateCompleted, StateDead, StateCancelled, StateExpired,
}

// MemberState is the state of a batch member or child job.
type MemberState string

// The states of batch members and child jobs.
const (
	// Not finished yet, which includes running.
	MemberWaiting MemberState = "waiting"
	// Finished successfully.
	MemberCompleted MemberState = "completed"
	// Failed permanently.
	MemberDead MemberState = "dead"
	// Cancelled before it could complete.
	MemberCancelled MemberState = "cancelled"
	// Still waiting when its time to live ran out.
	MemberExpired MemberState = "expired"
	// Deleted before it could complete.
	MemberDeleted MemberState = "deleted"
)

// WorkerState is a worker's state for one queue, as reported by [ListWorkers].
type WorkerState string

// The worker states.
const (
	// The worker has claimed jobs from the queue.
	WorkerBusy WorkerState = "busy"
	// The worker currently has no jobs from the queue.
	WorkerIdle WorkerState = "idle"
	// The worker receives no new jobs, because jobq.drain_worker was called for it.
	WorkerDraining WorkerState = "draining"
	// The worker has stopped sending heartbeats.
	WorkerSilent WorkerState = "silent"
)

// ScheduleState is a schedule's state.
type ScheduleState string

// The schedule states.
const (
	// The schedule enqueues jobs as they become due.
	ScheduleActive ScheduleState = "active"
	// The schedule is paused or disabled.
	ScheduleDisabled ScheduleState = "disabled"
	// The schedule was set to run only once, and that time has passed.
	ScheduleFinished ScheduleState = "finished"
	// The schedule's time zone or cron expression is no longer valid.
	ScheduleBroken ScheduleState = "broken"
)

// ScheduleOutcome is what happened when a schedule was last due.
type ScheduleOutcome string

// The outcomes of a schedule's run.
const (
	// A job was enqueued.
	OutcomeEnqueued ScheduleOutcome = "enqueued"
	// The run was skipped because the previous job had not finished.
	OutcomeSkipped ScheduleOutcome = "skipped"
	// The run was missed during downtime.
	OutcomeMissed ScheduleOutcome = "missed"
	// The job could not be enqueued.
	OutcomeFailed ScheduleOutcome = "failed"
)

// AbortReason is why a handler's context was cancelled, as reported by [Job.Reason].
type AbortReason string

// The reasons for aborting a handler.
const (
	// Cancellation was requested. The job is cancelled unless the handler completes it.
	AbortCancelled AbortReason = "cancelled"
	// The attempt exceeded its time limit, and has already failed.
	AbortTimeout AbortReason = "timeout"
	// The lease was lost or could not be renewed, so another worker may have the job. If the lease
	// turns out to be valid, a result completes the job, and an error releases it.
	AbortLost AbortReason = "lost"
	// The shutdown grace period is over. Except as described for Worker.Stop, the job runs again
	// without using an attempt.
	AbortStop AbortReason = "stop"
)

// RunOutcome is how one run of a job ended, as reported by [Job.Outcome].
type RunOutcome string

// The outcomes of a run.
const (
	// The handler returned without an error.
	RunCompleted RunOutcome = "completed"
	// The attempt failed, and the job is retried or marked dead.
	RunFailed RunOutcome = "failed"
	// The attempt failed by exceeding its time limit.
	RunTimeout RunOutcome = "timeout"
	// The handler returned [Snooze] or a cool-down.
	RunSnoozed RunOutcome = "snoozed"
	// The job is waiting for a signal or for child jobs, or has continued as new.
	RunSuspended RunOutcome = "suspended"
	// The handler stopped because the job was cancelled.
	RunCancelled RunOutcome = "cancelled"
	// The worker gave the job back without using an attempt, as in a shutdown.
	RunReleased RunOutcome = "released"
	// The lease was lost, so the handler's result is ignored.
	RunLost RunOutcome = "lost"
)

// CancelStatus is the result of [Cancel].
type CancelStatus string

// The results of cancelling a job.
const (
	// The job was waiting, and is now cancelled.
	CancelCancelled CancelStatus = "cancelled"
	// The job is running, and was asked to stop.
	CancelActive CancelStatus = "active"
	// The job had already finished.
	CancelFinished CancelStatus = "finished"
	// The job does not exist.
	CancelNotFound CancelStatus = "not_found"
)

// SignalStatus is the result of [Signal].
type SignalStatus string

// The results of sending a signal.
const (
	// The job was waiting for the signal.
	SignalWoken SignalStatus = "woken"
	// The signal was stored for later. Signals sent to a dead job are stored too.
	SignalKept SignalStatus = "kept"
	// An earlier signal had the same name and unique key.
	SignalDuplicate SignalStatus = "duplicate"
	// The job has finished or does not exist.
	SignalNotFound SignalStatus = "not_found"
)

// DeleteStatus is the result of [DeleteJobs] for one job.
type DeleteStatus string

// The results of deleting a job.
const (
	// The job was deleted.
	DeleteOK DeleteStatus = "ok"
	// The job is running, and was not deleted.
	DeleteActive DeleteStatus = "active"
	// The job does not exist.
	DeleteNotFound DeleteStatus = "not_found"
)
