package testserver

import (
	"testing"
	"time"
)

// ShortTimeout is for a timeout setting that must expire at one point of a test, but that also
// limits other dials or round trips, which must succeed. It is far above the scheduling delays of a
// busy machine, but not above a pause of the process: for that, pass it to [EscalateFrom].
const ShortTimeout = 2 * time.Second

// Escalate calls try with a timeout that doubles from 10 ms, until try reports that its operation
// reached the phase under test before the timeout expired. It fails the test if none does.
func Escalate(tb testing.TB, try func(timeout time.Duration) (reached bool)) {
	tb.Helper()
	EscalateFrom(tb, 10*time.Millisecond, try)
}

// EscalateFrom is like [Escalate], but begins with the given timeout. It suits a try that starts
// servers, or that needs some time to pass.
func EscalateFrom(tb testing.TB, first time.Duration, try func(timeout time.Duration) (reached bool)) {
	tb.Helper()
	for timeout := first; timeout < awaitTimeout; timeout *= 2 {
		if try(timeout) {
			return
		}
	}
	tb.Fatalf("no timeout below %v gave the expected outcome", awaitTimeout)
}
