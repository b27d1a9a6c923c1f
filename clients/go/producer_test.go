package jobq_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"jobq"
)

func TestEnqueueAppliesOptions(t *testing.T) {
	name := queue(t, ", max_payload_bytes => 100")
	kind := jobq.Define[mail]("send", name)
	first, err := kind.Enqueue(ctx, pool, mail{"a"}, jobq.RunAt(time.Now().Add(time.Hour)),
		jobq.UniqueKey("k"), jobq.MaxAttempts(7),
		jobq.Timeout(time.Minute), jobq.ExpiresIn(2*time.Hour), jobq.UniqueFor(time.Second), jobq.GroupKey("g"), jobq.GroupLease(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	again, err := kind.Enqueue(ctx, pool, mail{"b"}, jobq.UniqueKey("k"))
	equal(t, "job ID for a duplicate unique key", again, first)
	equal(t, "Enqueue() error", err, nil)
	_, err = kind.Enqueue(ctx, pool, mail{"b"}, jobq.UniqueKey("k"),
		jobq.OnConflict(jobq.ConflictError))
	if err == nil {
		t.Error("Enqueue() accepted a duplicate key with ConflictError, want an error")
	}
	after, err := kind.Enqueue(ctx, pool, mail{"c"}, jobq.After(first, again),
		jobq.AfterDead(jobq.AfterDeadCancel))
	equal(t, "Enqueue() error", err, nil)
	equal(t, "state of a job with an unfinished dependency",
		value(t, "SELECT state FROM jobq.job($1)", after), "pending")
	_, err = kind.EnqueueMany(ctx, pool, []mail{{"d"}, {string(make([]byte, 200))}, {"e"}},
		jobq.UniqueKeys("x", "y", "z"), jobq.Headers(map[string]any{"h": 1}))
	if err == nil {
		t.Error("EnqueueMany() accepted a payload with NUL characters, want an error")
	}
	big := make([]byte, 200)
	for i := range big {
		big[i] = 'x'
	}
	ids, err := kind.EnqueueMany(ctx, pool, []mail{{"d"}, {string(big)}, {"e"}},
		jobq.UniqueKeys("x", "y", "z"), jobq.Headers(map[string]any{"h": 1}))
	equal(t, "the error identifies the oversized payload",
		strings.Contains(fmt.Sprint(err), "element 2 is too large"), true)
	equal(t, "job IDs from a failed EnqueueMany", ids, "[]")
	debounced := jobq.Define[mail]("", name, jobq.OnConflict(jobq.ConflictReplace),
		jobq.Delay(time.Hour), jobq.MaxDelay(time.Hour)).
		WithUniqueKey(func(m mail) string { return m.To })
	for _, to := range []string{"x", ""} {
		_, err = debounced.Enqueue(ctx, pool, mail{to}, jobq.RunAt(time.Now()))
		equal(t, "Enqueue() error", err, nil)
	}
	skipped, err := kind.Enqueue(ctx, pool, mail{}, jobq.UniqueKey("x"),
		jobq.OnConflict(jobq.ConflictSkip))
	equal(t, "Enqueue() of a duplicate with ConflictSkip", []any{skipped, err}, "[0 <nil>]")
	_, err = jobq.Define[func()]("", name).Enqueue(ctx, pool, nil)
	if err == nil {
		t.Error("Enqueue() accepted a payload that is not JSON-serializable, want an error")
	}
}

func TestBatchesSchedulesAndSignals(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[mail]("send", name)
	batch, err := kind.OpenBatch(ctx, pool, mail{"all"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = kind.EnqueueMany(ctx, pool, []mail{{"1"}, {"2"}}, jobq.Batch(batch)); err != nil {
		t.Fatal(err)
	}
	for _, first := range []bool{true, false} {
		closed, err := jobq.CloseBatch(ctx, pool, batch)
		equal(t, "CloseBatch returns true only the first time", closed == first && err == nil, true)
	}
	equal(t, "number of batch members",
		value(t, "SELECT count(*) FROM jobq.dependencies WHERE job_id = $1", batch),
		2)

	equal(t, "Schedule()",
		kind.Schedule(ctx, pool, "30 2 * * *", mail{"night"}, jobq.Timezone("Europe/Berlin"), jobq.Missed(jobq.MissedLast), jobq.Overlap(jobq.OverlapSkip)), nil)
	equal(t, "Schedule()",
		kind.Schedule(ctx, pool, "30 3 * * *", mail{"other"}, jobq.ScheduleName("other")), nil)
	equal(t, "schedules",
		value(t, "SELECT string_agg(concat_ws(' ', name, job_name, cron, timezone, missed, overlap, payload ->> 'to'), '; ' ORDER BY name DESC) FROM jobq.schedules"),
		"send send 30 2 * * * Europe/Berlin last skip night; other send 30 3 * * * UTC skip allow other")
	run(t, "SELECT jobq.unschedule(name) FROM jobq.schedules")

	for _, want := range []string{"kept", "duplicate"} {
		status, err := jobq.Signal(ctx, pool, batch, "paid", 30, jobq.UniqueKey("k"))
		equal(t, "Signal()", []any{status, err}, []any{want, nil})
	}
	status, err := jobq.Signal(ctx, pool, 1, "paid", nil)
	equal(t, "Signal()", []any{status, err}, []any{"not_found", nil})
}

func TestInvalidUTF8KeyIsRejected(t *testing.T) {
	kind := jobq.Define[int]("any", "any")
	_, one := kind.Enqueue(ctx, pool, 1, jobq.UniqueKey("\xff"))
	_, many := kind.EnqueueMany(ctx, pool, []int{1}, jobq.UniqueKeys("\xff"))
	for _, err := range []error{one, many} {
		if err == nil || !strings.Contains(err.Error(), "not valid UTF-8") {
			t.Errorf("enqueue error = %v, want an invalid UTF-8 error", err)
		}
	}
}
