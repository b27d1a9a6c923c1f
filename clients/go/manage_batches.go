package jobq

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"jobq/internal/errtext"
)

const memberPageSize = 1000

// BatchInfo holds a batch's member counts, as returned by [GetBatch].
type BatchInfo struct {
	// Whether the batch is still open, meaning that CloseBatch has not been called.
	Open bool
	// The total number of members.
	Total int64
	// Members that have not finished, including running ones.
	Waiting int64
	// Members that have finished successfully.
	Completed int64
	// Members that have failed permanently.
	Dead int64
	// Members that were cancelled, expired or deleted.
	Cancelled int64
}

// BatchMember is a job in a batch. If your role cannot read its queue, only ID and State are set.
type BatchMember struct {
	// The job ID.
	ID int64 `json:"job_id"`
	// The job name.
	Name string
	// The member's state.
	State MemberState
	// The handler's return value, if the job has completed. If it was dropped, Result is nil, so
	// json.Unmarshal fails.
	Result json.RawMessage
	// A *ResultDroppedError if the job has completed but its result could not be stored, or nil.
	ResultDropped error `json:"result_dropped,omitempty"`
	// The error message, if the job is dead.
	Error string
	// When the job finished, if it has.
	FinishedAt time.Time `json:"finished_at"`
}

// GetBatch counts the members of a batch, or the children of a job. It reads every member. It
// returns [ErrNotFound] if no job with this ID is visible to your role.
func GetBatch(ctx context.Context, db DB, id int64) (batch *BatchInfo, err error) {
	// The join avoids a server error for a missing batch, which would abort the transaction.
	const query = "SELECT to_json(b)::text FROM jobq.job($1) j, jobq.batch(j.job_id) b"
	err = db.QueryRow(ctx, query, id).Scan(jsonScanner{&batch})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, ErrNotFound
	}
	return batch, errtext.WithHint(err)
}

// ListBatchMembers iterates over the members of a batch, or the children of a job, in ID order. It
// fetches pages as needed, and stops after the first error. An unknown batch has no members.
func ListBatchMembers(ctx context.Context, db DB, id int64) iter.Seq2[*BatchMember, error] {
	const query = `SELECT json_agg(m ORDER BY m.job_id)::text
		FROM jobq.job($1) j, jobq.members(j.job_id, $2::text::bigint, $3) m`
	return paginate(func(after string) (page []*BatchMember, next string, err error) {
		err = db.QueryRow(ctx, query, id, cmp.Or(after, "0"), memberPageSize).
			Scan(jsonScanner{&page})
		for _, member := range page {
			member.Result, member.ResultDropped = splitResult(member.ID, member.Result)
		}
		if len(page) == memberPageSize {
			next = fmt.Sprint(page[len(page)-1].ID)
		}
		return page, next, errtext.WithHint(err)
	})
}
