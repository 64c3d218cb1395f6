package policy_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster/policy"
)

func TestRunFailsOverAccordingToMode(t *testing.T) {
	const good = policy.Succeeded
	for name, tc := range map[string]struct {
		mode     policy.Mode
		reasons  [3]policy.Reason // how the attempt on each of the three servers ends
		end      policy.End
		attempts []int
	}{
		"the first succeeds":               {policy.SafeOnly, [3]policy.Reason{1: good}, policy.Done, []int{1}},
		"a recoverable failure":            {policy.SafeOnly, [3]policy.Reason{1: policy.RateLimited, 2: good}, policy.Done, []int{1, 2}},
		"an unclassified failure":          {policy.SafeOnly, [3]policy.Reason{2: good}, policy.TerminalFailure, []int{1}},
		"recoverable, then terminal":       {policy.SafeOnly, [3]policy.Reason{1: policy.RateLimited, 2: policy.InvalidRequest}, policy.TerminalFailure, []int{1, 2}},
		"all recoverable":                  {policy.SafeOnly, [3]policy.Reason{policy.RateLimited, policy.NotAccepting, policy.RateLimited}, policy.RecoverableExhausted, []int{1, 2, 0}},
		"off":                              {policy.Off, [3]policy.Reason{1: policy.RateLimited, 2: good}, policy.PolicyOff, []int{1}},
		"off, and it succeeds":             {policy.Off, [3]policy.Reason{1: good}, policy.Done, []int{1}},
		"always":                           {policy.Always, [3]policy.Reason{0: good}, policy.Done, []int{1, 2, 0}},
		"always, interrupted by the user":  {policy.Always, [3]policy.Reason{1: policy.UserInterrupted, 2: good}, policy.Interrupted, []int{1}},
		"always, with an attempt in doubt": {policy.Always, [3]policy.Reason{1: policy.InDoubt, 2: good}, policy.TerminalFailure, []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			var reported []policy.Attempt
			o, err := policy.Run(t.Context(), policy.Pool{Size: 3, First: 1}, tc.mode, func(m int) (policy.Result, policy.Reason, error) {
				r := policy.Result{Err: errFailed, Interrupted: tc.reasons[m] == policy.UserInterrupted, InDoubt: tc.reasons[m] == policy.InDoubt}
				if tc.reasons[m] == good {
					r.Err = nil
				}
				return r, tc.reasons[m], nil
			}, func(a policy.Attempt) { reported = append(reported, a) })
			require.NoError(t, err)
			require.Equal(t, tc.end, o.End, "got %v", o.End)
			var members []int
			for _, a := range o.Attempts {
				members = append(members, a.Member)
				require.Equal(t, tc.reasons[a.Member], a.Reason)
			}
			require.Equal(t, tc.attempts, members)
			require.Equal(t, o.Attempts, reported)
			selected, ok := o.Selected()
			require.Equal(t, tc.end == policy.Done, ok)
			if ok {
				require.Equal(t, members[len(members)-1], selected)
			}
		})
	}
}

func TestRunStopsOnSetupError(t *testing.T) {
	tries := 0
	o, err := policy.Run(t.Context(), policy.Pool{Size: 3}, policy.Always, func(int) (policy.Result, policy.Reason, error) {
		tries++
		if tries == 2 {
			return policy.Result{}, 0, errFailed
		}
		return policy.Result{Err: errFailed}, 0, nil
	}, nil)
	require.ErrorIs(t, err, errFailed)
	require.Len(t, o.Attempts, 1)
	_, ok := o.Selected()
	require.False(t, ok)

	_, err = policy.Run(t.Context(), policy.Pool{}, policy.Always, nil, nil)
	require.ErrorIs(t, err, policy.ErrNoMembers)
}

func TestRunStopsAfterInterrupt(t *testing.T) {
	for _, mode := range []policy.Mode{policy.Off, policy.SafeOnly, policy.Always} {
		ctx, cancel := context.WithCancel(t.Context())
		o, err := policy.Run(ctx, policy.Pool{Size: 3}, mode, func(int) (policy.Result, policy.Reason, error) {
			cancel()
			return policy.Result{Err: errFailed, TimedOut: true}, 0, nil
		}, nil)
		require.NoError(t, err)
		require.Equal(t, policy.Interrupted, o.End)
		require.Len(t, o.Attempts, 1)

		o, err = policy.Run(ctx, policy.Pool{Size: 3}, mode, nil, nil)
		require.NoError(t, err)
		require.Equal(t, policy.Outcome{End: policy.Interrupted}, o)
	}
}
