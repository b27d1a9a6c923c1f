package jobq

// Helpers for the calls that run on the application's connection.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"

	"jobq/internal/errtext"
)

// jsonScanner is a scan target that decodes a text column as JSON. Queries return lists this way,
// because DB can read only one row. NULL leaves the target unchanged.
type jsonScanner struct{ target any }

func (j jsonScanner) Scan(value any) error {
	var text sql.NullString
	if err := text.Scan(value); err != nil || !text.Valid {
		return err
	}
	return json.Unmarshal([]byte(text.String), j.target)
}

// rowAsJSON returns a SQL expression that converts row v to a JSON object. The named interval
// columns are converted to nanoseconds, so that they decode as time.Duration.
func rowAsJSON(intervals ...string) string {
	pairs := make([]string, len(intervals))
	for i, column := range intervals {
		pairs[i] = fmt.Sprintf("'%s', (extract(epoch FROM v.%[1]s) * 1e9)::bigint", column)
	}
	return "to_jsonb(v) || jsonb_build_object(" + strings.Join(pairs, ", ") + ")"
}

// queryIfQueueExists evaluates a SQL expression and scans its value into result, unless result is
// nil. If the queue is missing and the role may create it, queryIfQueueExists returns false
// instead, without a server error that would abort the application's transaction. For other roles,
// the expression always runs, so that they cannot tell a missing queue from a hidden one.
func queryIfQueueExists(
	ctx context.Context, db DB, queue string, result any, expression string, values ...any,
) (bool, error) {
	if result == nil {
		expression, result = expression+"::text", new(*string)
	}
	const guarded = "SELECT %s WHERE NOT jobq._can_create_queue($%d::text)"
	query := fmt.Sprintf(guarded, expression, len(values)+1)
	err := db.QueryRow(ctx, query, append(values, queue)...).Scan(result)
	if errors.Is(err, sql.ErrNoRows) {
		return false, nil
	}
	return err == nil, errtext.WithHint(err)
}

// queryCreatingQueue is like queryIfQueueExists, but creates a missing queue first.
func queryCreatingQueue(
	ctx context.Context, db DB, queue string, result any, expression string, values ...any,
) error {
	for {
		exists, err := queryIfQueueExists(ctx, db, queue, result, expression, values...)
		if exists || err != nil {
			return err
		}
		if _, err := CreateQueue(ctx, db, queue, OnConflict(ConflictKeep)); err != nil {
			return err
		}
	}
}

// paginate iterates over the items on all pages. It first calls fetch with an empty cursor, and
// stops when fetch returns an empty cursor.
func paginate[T any](fetch func(cursor string) ([]*T, string, error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for cursor := ""; ; {
			page, next, err := fetch(cursor)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, item := range page {
				if !yield(item, nil) {
					return
				}
			}
			if cursor = next; cursor == "" {
				return
			}
		}
	}
}
