package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq/internal/chans"
	"jobq/internal/errtext"
)

const (
	pollInterval  = 100 * time.Millisecond
	pollTimeout   = 30 * time.Second       // how long to wait for one poll's response
	retryInterval = 500 * time.Millisecond // the poll interval during an outage
	startTimeout  = 30 * time.Second       // how long Follow retries its first request
	pageSize      = 1000                   // maximum events, or log lines per job, in a response
)

// errOutage marks a failed poll that is worth retrying.
var errOutage = errors.New("the server is unavailable")

// LogLine is a line in the job log, as delivered by [Follow].
type LogLine struct {
	// The line number. Pass it as startAfter to resume after this line.
	LineNo int64 `json:"line_no"`
	// The attempt number, starting at 1.
	Attempt int
	// A counter that increases whenever the handler restarts, even within the same attempt.
	Run int
	// When the line was logged.
	At time.Time
	// The value that the handler logged.
	Line json.RawMessage
}

type logPage struct {
	Ended bool
	Lines []LogLine
	err   error
}

type logRequest struct {
	Job        int64 `json:"job"`
	StartAfter int64 `json:"start_after"`
	reply      chan logPage
}

// logFollowers holds the requests waiting for the next poll of each DB. An entry exists for as long
// as that DB's pollLogs goroutine is running.
var logFollowers = struct {
	sync.Mutex
	waiting map[DB][]logRequest
}{waiting: map[DB][]logRequest{}}

// Follow streams the job log until the job finishes.
//
// It calls fn for each line numbered above startAfter, and returns early if ctx is cancelled or fn
// returns an error. Pass a pool as db. All followers on the same pool share one query, which runs
// ten times a second. If the job does not exist, the stream is empty.
//
// Follow fails if the server is unreachable for the first 30 seconds. Once the stream has started,
// it waits out any outage, until you cancel ctx or close the pool.
func Follow(ctx context.Context, db DB, id, startAfter int64, fn func(LogLine) error) error {
	if err := checkJobIDs(id); err != nil {
		return err
	}
	if startAfter < 0 {
		// Reject this here, or it would fail the query that all followers share.
		return fmt.Errorf("jobq: startAfter must be a non-negative integer, not %d", startAfter)
	}
	if !reflect.TypeOf(unwrapDB(db)).Comparable() {
		db = &struct{ DB }{db}
	}
	established, deadline := false, time.Now().Add(startTimeout)
	for {
		var page logPage
		select {
		case page = <-requestLogPage(db, logRequest{id, startAfter, make(chan logPage, 1)}):
		case <-ctx.Done():
			return ctx.Err()
		}
		if errors.Is(page.err, errOutage) && (established || time.Now().Before(deadline)) {
			if chans.Wait(ctx.Done(), retryInterval, nil) {
				return ctx.Err()
			}
			continue
		}
		established = true
		for _, line := range page.Lines {
			if err := fn(line); err != nil {
				return err
			}
			startAfter = line.LineNo
		}
		if page.err != nil || page.Ended && len(page.Lines) < pageSize {
			return page.err
		}
	}
}

func requestLogPage(db DB, request logRequest) chan logPage {
	logFollowers.Lock()
	defer logFollowers.Unlock()
	requests, polling := logFollowers.waiting[db]
	logFollowers.waiting[db] = append(requests, request)
	if !polling {
		go pollLogs(db)
	}
	return request.reply
}

func pollLogs(db DB) {
	for ; ; time.Sleep(pollInterval) {
		logFollowers.Lock()
		requests := logFollowers.waiting[db]
		if logFollowers.waiting[db] = nil; requests == nil {
			delete(logFollowers.waiting, db)
			logFollowers.Unlock()
			return
		}
		logFollowers.Unlock()
		pages, err := readLogs(db, requests)
		for i, request := range requests {
			if err != nil {
				request.reply <- logPage{err: err}
			} else {
				request.reply <- pages[i]
			}
		}
	}
}

// readLogs fetches one page of log lines per request. It reads each job's state before its log, so
// that a job reported as finished cannot be missing its final lines.
func readLogs(db DB, requests []logRequest) (pages []logPage, err error) {
	list, _ := json.Marshal(requests)
	err = pollJSON(context.Background(), db, &pages, `SELECT json_agg(json_build_object(
			'ended', coalesce(j.state IN ('completed', 'dead', 'cancelled', 'expired'), true),
			'lines', CASE WHEN j.state IS NOT NULL THEN (SELECT json_agg(l ORDER BY l.line_no)
				FROM jobq.job_log(f.job, f.start_after, $2::text::int) l) END)
			ORDER BY f.n)::text
		FROM ROWS FROM (json_to_recordset($1::text::json) AS (job bigint, start_after bigint))
				WITH ORDINALITY f (job, start_after, n)
			LEFT JOIN LATERAL jobq.job(f.job) j ON true`,
		string(list), fmt.Sprint(pageSize))
	return pages, err
}

// pollJSON runs a query and decodes its JSON result into value. If the server is unavailable, the
// error wraps errOutage.
func pollJSON(ctx context.Context, db DB, value any, query string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var text string
	err := db.QueryRow(ctx, query, args...).Scan(&text)
	if err == nil {
		return json.Unmarshal([]byte(text), value)
	}
	state := errtext.SQLState(err)
	if state != "" && strings.Contains("0A 22 25 3F 42 JQ", state[:2]) || isClosed(db, err) {
		return errtext.WithHint(err)
	}
	return fmt.Errorf("%w%.0w", errtext.WithHint(err), errOutage)
}

// isClosed reports whether db, which has just returned err, will never reconnect.
func isClosed(db DB, err error) bool {
	if conn, ok := db.(*pgx.Conn); ok {
		return conn.IsClosed()
	}
	// pgxpool and database/sql don't export their errors for a closed pool.
	return errors.Is(err, sql.ErrConnDone) || errors.Is(err, sql.ErrTxDone) ||
		errors.Is(err, pgx.ErrTxClosed) || strings.HasSuffix(err.Error(), "closed pool") ||
		strings.HasSuffix(err.Error(), "sql: database is closed")
}
