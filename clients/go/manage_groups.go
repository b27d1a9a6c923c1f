package jobq

import "context"

// PauseGroup keeps workers from taking the jobs with this group key. Running jobs continue. The
// group need not have jobs yet. Like Enqueue, it creates a missing queue if the role may.
func PauseGroup(ctx context.Context, db DB, queue, key string) error {
	return creatingQueue(ctx, db, queue, nil, "jobq.pause_group($1, $2)", queue, key)
}

// ResumeGroup ends a group's pause or cool-down. A group that a dead job blocks stays blocked.
func ResumeGroup(ctx context.Context, db DB, queue, key string) error {
	_, err := ifQueueExists(ctx, db, queue, nil, "jobq.resume_group($1, $2)", queue, key)
	return err
}

// UnblockGroup lets a FIFO group continue after its first job has died. With head "retry", that job
// runs again first. With "skip", it stays dead. The server returns SQLSTATE 55000 if the group is
// not blocked.
func UnblockGroup(ctx context.Context, db DB, queue, key, head string) error {
	_, err := ifQueueExists(ctx, db, queue, nil, "jobq.unblock_group($1, $2, $3)", queue, key, head)
	return err
}
