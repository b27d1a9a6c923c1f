package jobq

import "context"

// PauseGroup stops all workers from claiming a group's jobs until [ResumeGroup].
//
// Running jobs continue. The group does not need to have jobs yet. A missing queue is created, if
// your role may create queues.
func PauseGroup(ctx context.Context, db DB, queue, key string) error {
	return queryCreatingQueue(ctx, db, queue, nil, "jobq.pause_group($1, $2)", queue, key)
}

// ResumeGroup lets workers claim a paused group's jobs again, and clears its cool-down.
//
// If a dead job is blocking the group, use [UnblockGroup].
func ResumeGroup(ctx context.Context, db DB, queue, key string) error {
	_, err := queryIfQueueExists(ctx, db, queue, nil, "jobq.resume_group($1, $2)", queue, key)
	return err
}

// UnblockGroup restarts a FIFO group that is blocked by a dead job.
//
// Pass [UnblockRetry] as head to run the dead job again first, or [UnblockSkip] to leave it dead
// and continue. The call fails with SQLSTATE 55000 if the group is not blocked.
func UnblockGroup(ctx context.Context, db DB, queue, key string, head UnblockPolicy) error {
	_, err := queryIfQueueExists(ctx, db, queue, nil, "jobq.unblock_group($1, $2, $3)",
		queue, key, string(head))
	return err
}
