package jobq_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"jobq"
)

// The conformance scenarios read back every option that the libraries have in common.
func TestEnqueueManyAppliesSingleJobOptionsToEveryJob(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("send", name, jobq.Headers(map[string]any{"a": 1, "b": 1}))
	must(kind.EnqueueMany(ctx, pool, []int{1, 2}, jobq.Cost(3), jobq.GroupKey("g"),
		jobq.Headers(map[string]any{"b": 2})))
	equal(t, "stored options", value(t, `SELECT string_agg(concat_ws(' ', cost, group_key, headers),
		'; ') FROM jobq.jobs WHERE queue = $1`, name), `3 g {"a": 1, "b": 2}; 3 g {"a": 1, "b": 2}`)
	ids := must(kind.EnqueueMany(ctx, pool, []int{1, 2}, jobq.UniqueKey("k")))
	equal(t, "ID of the second job with a unique key", ids[1], ids[0])
}

func TestEnqueueRejectsInvalidPayloads(t *testing.T) {
	name := queue(t, ", max_payload_bytes => 100")
	kind := jobq.Define[mail]("send", name)
	if _, err := kind.EnqueueMany(ctx, pool, []mail{{"a"}, {"\x00"}}); err == nil {
		t.Error("EnqueueMany() accepted a payload with a NUL character, want an error")
	}
	ids, err := kind.EnqueueMany(ctx, pool, []mail{{"a"}, {strings.Repeat("x", 200)}, {"c"}})
	equal(t, "the error identifies the oversized payload",
		strings.Contains(fmt.Sprint(err), "element 2 is too large"), true)
	equal(t, "job IDs from a failed EnqueueMany", ids, "[]")
	if _, err = jobq.Define[func()]("", name).Enqueue(ctx, pool, nil); err == nil {
		t.Error("Enqueue() accepted a payload that is not JSON-serializable, want an error")
	}
}

func TestDefinitionDebouncesOnlyJobsWithUniqueKey(t *testing.T) {
	kind := jobq.Define[string]("", queue(t, ""), jobq.OnConflict(jobq.ConflictReplace),
		jobq.Delay(time.Hour), jobq.MaxDelay(time.Hour)).
		WithUniqueKey(func(key string) string { return key })
	for key, want := range map[string]bool{"x": true, "": false} {
		first, second := must(kind.Enqueue(ctx, pool, key)), must(kind.Enqueue(ctx, pool, key))
		equal(t, fmt.Sprintf("key %q gives the same job twice", key), first == second, want)
	}
}

func TestBatchesAndSignals(t *testing.T) {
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
