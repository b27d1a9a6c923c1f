package jobq

// ConflictPolicy decides what happens if a unique key or name is taken. See [OnConflict].
type ConflictPolicy string

// The conflict policies.
const (
	// Leave the existing job, schedule or queue unchanged. Enqueueing returns that job's ID.
	ConflictKeep ConflictPolicy = "keep"
	// Update the schedule or queue, or the waiting job's content and start time. If that job is
	// running or has begun a workflow, a new job is added instead.
	ConflictReplace ConflictPolicy = "replace"
	// Fail with SQLSTATE 42710.
	ConflictError ConflictPolicy = "error"
	// Add nothing, and return 0 as the job ID. Only for enqueueing.
	ConflictSkip ConflictPolicy = "skip"
)

// AfterDeadPolicy decides what happens to a job whose dependency finishes without completing. See
// [AfterDead].
type AfterDeadPolicy string

// The policies for a dependency that did not complete.
const (
	// Leave the job pending.
	AfterDeadWait AfterDeadPolicy = "wait"
	// Cancel the job.
	AfterDeadCancel AfterDeadPolicy = "cancel"
	// Treat the dependency as completed.
	AfterDeadRun AfterDeadPolicy = "run"
)

// MissedPolicy decides how a schedule catches up after downtime. See [Missed].
type MissedPolicy string

// The policies for missed runs.
const (
	// Drop the missed runs.
	MissedSkip MissedPolicy = "skip"
	// Enqueue one job.
	MissedLast MissedPolicy = "last"
	// Enqueue one job per missed run, up to the latest 100.
	MissedAll MissedPolicy = "all"
)

// OverlapPolicy decides what a schedule does while its previous job is unfinished. See [Overlap].
type OverlapPolicy string

// The policies for overlapping runs.
const (
	// Enqueue another job.
	OverlapAllow OverlapPolicy = "allow"
	// Skip the run. This cannot be combined with MissedAll.
	OverlapSkip OverlapPolicy = "skip"
)

// BackoffStrategy decides how a queue's retry delay grows. See [Backoff].
type BackoffStrategy string

// The backoff strategies.
const (
	// Always wait for the base delay.
	BackoffFixed BackoffStrategy = "fixed"
	// Add the base delay after each failure.
	BackoffLinear BackoffStrategy = "linear"
	// Double the delay after each failure.
	BackoffExponential BackoffStrategy = "exponential"
	// Like BackoffExponential, but randomized to spread out retries.
	BackoffExponentialJitter BackoffStrategy = "exponential_jitter"
)

// CrashPolicy decides whether a worker crash uses up an attempt. See [OnCrash].
type CrashPolicy string

// The policies for worker crashes.
const (
	// Use OnCrashFail for jobs limited to one attempt, and otherwise OnCrashRetry.
	OnCrashAuto CrashPolicy = "auto"
	// A crash does not count as an attempt. Five crashes in a row still mark the job dead.
	OnCrashRetry CrashPolicy = "retry"
	// A crash counts as a failed attempt.
	OnCrashFail CrashPolicy = "fail"
)

// GroupRetryPolicy decides what a FIFO group does while a job waits for its retry. See [OnRetry].
type GroupRetryPolicy string

// The policies for a retry in a FIFO group.
const (
	// Hold back later jobs to preserve the order.
	OnRetryHold GroupRetryPolicy = "hold"
	// Let later jobs run.
	OnRetryPass GroupRetryPolicy = "pass"
)

// GroupDeadPolicy decides what a FIFO group does when a job fails permanently. See [OnDead].
type GroupDeadPolicy string

// The policies for a dead job in a FIFO group.
const (
	// Block the group until UnblockGroup is called.
	OnDeadBlock GroupDeadPolicy = "block"
	// Continue with the next job.
	OnDeadSkip GroupDeadPolicy = "skip"
)

// UnblockPolicy decides what [UnblockGroup] does with the dead job.
type UnblockPolicy string

// The ways to unblock a group.
const (
	// Run the dead job again first.
	UnblockRetry UnblockPolicy = "retry"
	// Leave the job dead, and continue with the next.
	UnblockSkip UnblockPolicy = "skip"
)

// GroupSize selects the groups that a worker runs. See [Groups].
type GroupSize string

// The group sizes.
const (
	// Groups whose backlog exceeds the queue's isolate_above setting.
	GroupsBig GroupSize = "big"
	// All other jobs.
	GroupsSmall GroupSize = "small"
)
