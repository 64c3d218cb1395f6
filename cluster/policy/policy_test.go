package policy_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster/policy"
)

var errFailed = errors.New("failed")

func TestClassifyPrefersResultOverClassifier(t *testing.T) {
	for name, tc := range map[string]struct {
		result     policy.Result
		recognised policy.Reason
		want       policy.Reason
		kind       policy.Kind
	}{
		"success":                                {policy.Result{}, policy.RateLimited, policy.Succeeded, policy.Success},
		"success despite an interrupt":           {policy.Result{Interrupted: true}, 0, policy.Succeeded, policy.Success},
		"startup timeout":                        {policy.Result{Err: errFailed, TimedOut: true}, policy.TaskFailed, policy.StartupTimeout, policy.FailoverSafe},
		"startup timeout without an error":       {policy.Result{TimedOut: true}, 0, policy.StartupTimeout, policy.FailoverSafe},
		"interrupted":                            {policy.Result{Err: errFailed, Interrupted: true}, policy.RateLimited, policy.UserInterrupted, policy.Terminal},
		"interrupted during the startup timeout": {policy.Result{Err: errFailed, Interrupted: true, TimedOut: true}, 0, policy.UserInterrupted, policy.Terminal},
		"in doubt":                               {policy.Result{Err: errFailed, InDoubt: true}, policy.UpstreamUnreachable, policy.InDoubt, policy.Terminal},
		"recognised as recoverable":              {policy.Result{Err: errFailed}, policy.StartupTransientError, policy.StartupTransientError, policy.FailoverSafe},
		"recognised as terminal":                 {policy.Result{Err: errFailed}, policy.InvalidRequest, policy.InvalidRequest, policy.Terminal},
		"not recognised":                         {policy.Result{Err: errFailed}, policy.Unclassified, policy.Unclassified, policy.Terminal},
		"classifier returns a built-in reason":   {policy.Result{Err: errFailed}, policy.Succeeded, policy.Unclassified, policy.Terminal},
	} {
		t.Run(name, func(t *testing.T) {
			got := policy.Classify(tc.result, tc.recognised)
			require.Equal(t, tc.want, got, "got %v", got)
			require.Equal(t, tc.kind, got.Kind())
		})
	}
}

func TestModeNextForEveryReason(t *testing.T) {
	for r := policy.Unclassified; r <= policy.Succeeded; r++ {
		never := r == policy.UserInterrupted || r == policy.InDoubt || r == policy.Succeeded
		require.False(t, policy.Off.Next(r), r)
		require.Equal(t, r.Kind() == policy.FailoverSafe, policy.SafeOnly.Next(r), r)
		require.Equal(t, !never, policy.Always.Next(r), r)
	}
}

func TestParseModeAndParseReason(t *testing.T) {
	for _, m := range []policy.Mode{policy.Off, policy.SafeOnly, policy.Always} {
		got, err := policy.ParseMode(m.String())
		require.NoError(t, err)
		require.Equal(t, m, got)
	}
	_, err := policy.ParseMode("sometimes")
	require.EqualError(t, err, `"sometimes" is no failover mode: want off, safe-only or always`)

	for _, r := range []policy.Reason{policy.Unclassified, policy.TaskFailed, policy.RateLimited, policy.NotAccepting} {
		got, err := policy.ParseReason(r.String())
		require.NoError(t, err)
		require.Equal(t, r, got)
	}
	for _, s := range []string{"success", "user_interrupted", "in_doubt", "startup_timeout", "bad luck", ""} {
		_, err := policy.ParseReason(s)
		require.ErrorContains(t, err, "is no reason: want one of", s)
	}
}

func TestPickNextIsRoundRobin(t *testing.T) {
	p := policy.Pool{Size: 3, First: 2}
	var attempted []int
	for range 3 {
		next, ok := policy.PickNext(p, attempted)
		require.True(t, ok)
		attempted = append(attempted, next)
	}
	require.Equal(t, []int{2, 0, 1}, attempted)
	_, ok := policy.PickNext(p, attempted)
	require.False(t, ok, "all were attempted")
	_, ok = policy.PickNext(policy.Pool{}, nil)
	require.False(t, ok, "there is none")
}
