package wire

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var leaseOnce = LeaseOnce{Lease{"q", "w", 1, time.Minute, 0}, "x", true}

func TestVersion3RequestsRoundTrip(t *testing.T) {
	for _, q := range []Request{
		Submit{Job: Job{ID: "a", Queue: "q", Payload: []byte("x"), Timeout: MaxTimeout}},
		LeaseNext{leaseOnce, []string{"r", "s"}, time.Second, time.Minute, &Finish{"a", 9, true, []byte("no")}},
		Abort{"a", 9, []byte("no")}, RetryOnce{"a", "x"}, Pause{"q", false, ""}, Pause{"q", true, "x"},
		Retain{Retention{time.Hour, 0}, "x"}, Bulk{}, Bulk{Filter{"q", Running}, true, 3, 9, "x"},
	} {
		got, err := ReadRequest(q.Append(nil))
		require.NoError(t, err)
		require.Equal(t, q, got)
	}
}

func TestVersion3RequestsAreValidated(t *testing.T) {
	waiting := leaseOnce
	waiting.Wait = time.Second
	for want, q := range map[string]Request{
		"deduplication window": Retain{Retention: Retention{Done: time.Nanosecond}},
		"only failed jobs":     Bulk{Filter: Filter{State: Waiting}},
		"want waiting":         Bulk{Filter: Filter{State: Done}, Cancel: true},
		"queue name length":    Pause{},
		"REASON needs FAIL":    WithReason{waiting, "why"},
		"reason length":        WithReason{Abort{}, string(make([]byte, MaxReason+1))},
		"wait-ms must be 0":    LeaseNext{LeaseOnce: waiting, Finish: &Finish{}},
		"number of queues":     LeaseNext{LeaseOnce: leaseOnce, Queues: make([]string, MaxQueues)},
		"GRACE is":             LeaseNext{LeaseOnce: leaseOnce, Grace: -time.Second},
		"timeout is":           Submit{Job: Job{ID: "a", Queue: "q", Timeout: -1}},
	} {
		_, err := ReadRequest(q.Append(nil))
		require.ErrorIs(t, err, Invalid)
		require.ErrorContains(t, err, want)
	}
}

func TestVersion4RequestsRoundTrip(t *testing.T) {
	for _, q := range []Request{
		Submit{Job: Job{ID: "a", Queue: "q", Payload: []byte("x")}, Replace: "x"}, Snooze{"a", 9, 0}, Snooze{"a", 9, MaxDelay},
		FailAfter{"a", 9, []byte("no"), 0}, Reschedule{"a", moment, "x"}, Reschedule{ID: "a"}, CancelOnce{"a", "x"},
		Limit{"q", QueueLimits{3, 0.1}, "x"}, Limit{Queue: "q"}, Watch{"a"}, Unwatch{[]string{"a", "b"}},
		List{Newest: true}, ListNoOutput{Newest: true, Retrying: true},
	} {
		got, err := ReadRequest(q.Append(nil))
		require.NoError(t, err)
		require.Equal(t, q, got)
	}
}

func TestLimitRequestsRoundTrip(t *testing.T) {
	for _, q := range []Request{
		GetLimits{"q"}, SetLimits{Queue: "q"}, SetLimits{"q", LimitsChange{Running: new(0)}, ""},
		SetLimits{"q", LimitsChange{Rate: new(0.0)}, ""}, SetLimits{"q", LimitsChange{new(3), new(0.1)}, "x"},
	} {
		got, err := ReadRequest(q.Append(nil))
		require.NoError(t, err)
		require.Equal(t, q, got)
	}
	for _, q := range []Request{
		GetLimits{}, SetLimits{}, SetLimits{"q", LimitsChange{Running: new(-1)}, ""}, SetLimits{"q", LimitsChange{Rate: new(1e-9)}, ""},
	} {
		_, err := ReadRequest(q.Append(nil))
		require.ErrorIs(t, err, Invalid)
	}
}

func TestReasonsRoundTrip(t *testing.T) {
	leaseOnce := LeaseOnce{Lease: Lease{Queue: "q", Count: 1, For: time.Second}}
	for _, q := range []Request{
		WithReason{Finish{"a", 9, true, []byte("no")}, "why"}, WithReason{FailAfter{"a", 9, []byte("no"), time.Second}, "why"},
		WithReason{Abort{"a", 9, []byte("no")}, "why"},
		WithReason{LeaseNext{LeaseOnce: leaseOnce, Finish: &Finish{"a", 9, true, []byte("no")}}, "why"},
	} {
		got, err := ReadRequest(q.Append(nil))
		require.NoError(t, err)
		require.Equal(t, q, got)
	}
}
