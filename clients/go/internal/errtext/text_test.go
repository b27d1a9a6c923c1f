package errtext

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

type opaqueError struct{ cause error }

func (*opaqueError) Error() string   { return "sync failed" }
func (e *opaqueError) Unwrap() error { return e.cause }

func TestErrorSummaryIncludesRootCause(t *testing.T) {
	refused := errors.New("refused")
	sentence := "the invoice could not be sent to the customer"
	long := strings.Repeat("step: ", 40)
	cycle := &opaqueError{}
	cycle.cause = fmt.Errorf("again: %w", cycle)
	for _, c := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("dial: %w", refused), "dial: refused"},
		{fmt.Errorf("%s%w", long, refused), long + "refused; caused by refused"},
		{&opaqueError{&opaqueError{refused}}, "sync failed; caused by refused"},
		{&opaqueError{}, "sync failed"},
		{errors.Join(errors.New(sentence), refused), sentence + "; caused by refused"},
		{fmt.Errorf("%w", &opaqueError{refused}), "sync failed; caused by refused"},
		{cycle, "sync failed"},
		{FromPanic("boom"), "panic: boom"},
		{fmt.Errorf("traced: %w", FromPanic("boom")), "traced: panic: boom"},
		{FromPanic(&opaqueError{refused}), "panic: sync failed; caused by refused"},
	} {
		if got, _, _ := strings.Cut(Format(c.err), "\n"); got != c.want {
			t.Errorf("first line of Format() = %q, want %q", got, c.want)
		}
	}
}
