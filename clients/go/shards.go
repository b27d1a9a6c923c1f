package jobq

import "fmt"

// A job ID has an 8-bit shard number above a 45-bit counter.
const (
	shardShift       = 45
	maxJobID   int64 = 1<<53 - 1
)

// ShardOf returns the shard number in a job ID, so that you can pick the server that holds the job.
// That is the number that the job's database was given with jobq.set_shard(), from 0 to 255, or 0
// if that function was never called. ShardOf does not query the database.
//
// It returns an error if id is outside the range of job IDs.
func ShardOf(id int64) (int, error) {
	if id < 1 || id > maxJobID {
		return 0, fmt.Errorf("jobq: the job ID must be between 1 and %d, not %d", maxJobID, id)
	}
	return int(id >> shardShift), nil
}
