package fdengine

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSlowStartBatches(t *testing.T) {
	const window = 10
	cut := sessionEnd{unanswered: 8, lost: true}
	for name, c := range map[string]struct {
		sessions []sessionEnd
		batches  []int
	}{
		"first session":          {nil, []int{window}},
		"after a cut":            {[]sessionEnd{cut}, []int{1, 2, 4, 8, window}},
		"after a silent one":     {[]sessionEnd{cut, {}}, []int{1, 2, 4, 8, window}},
		"after a working one":    {[]sessionEnd{cut, {served: true}}, []int{window}},
		"after a failed batch":   {[]sessionEnd{cut, cut}, slices.Concat([]int{1, 2}, slices.Repeat([]int{4}, 9), []int{8, window})},
		"after a last reply":     {[]sessionEnd{{replies: 13, unanswered: 8, announced: true}}, []int{window, 3, 1, 2, 4, 8, window}},
		"after an equal session": {[]sessionEnd{{replies: 3, announced: true}, {replies: 3}}, []int{3, 1, 2, 4, 8, window}},
		"after a single failure": {[]sessionEnd{cut, {unanswered: 1, lost: true}}, []int{1, 2, 4, 8, window}},
		"after an announced end": {[]sessionEnd{cut, {replies: 99, unanswered: 8, announced: true}}, []int{1, 2, 4, 8, window}},
		"after a longer session": {[]sessionEnd{{replies: 3, announced: true}, {replies: 4}}, []int{window}},
	} {
		var s slowStart
		for _, how := range c.sessions {
			s.begin()
			s.end(how)
		}
		s.begin()
		var batches []int
		for replies := int64(0); len(batches) < len(c.batches); {
			n := s.batch(s.window(window, replies))
			s.sent(n, window, false)
			batches, replies = append(batches, n), replies+int64(n)
		}
		require.Equal(t, c.batches, batches, name)
		require.False(t, s.active(), name)
	}
}

// Any retry that is still queued may be the command that broke the last connection.
func TestSlowStartLastsWhileRetriesAreQueued(t *testing.T) {
	var s slowStart
	s.end(sessionEnd{unanswered: 8, lost: true})
	s.begin()

	s.sent(0, 1, false)
	require.True(t, s.active(), "a batch of canceled commands proves nothing")
	s.sent(1, 1, true)
	require.True(t, s.active())
	s.sent(1, 1, false)
	require.False(t, s.active())
}
