package target

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/submit"
)

func TestDoubtfulLines(t *testing.T) {
	for _, tc := range []struct {
		log  string // one character per line: n = job without an ID, i = job with an ID, . = not acknowledged by this server
		lost int64
		want string // one character per line: x = in doubt
	}{
		{"nnnnnn", 2, "....xx"},
		{"nn.n.", 2, ".x.x."},
		{"iniini", 1, "..xxxx"},
		{"inni", 1, "..xx"},
		{"iin", 9, "xxx"},
	} {
		var l ackLog
		for i, kind := range tc.log {
			if kind != '.' {
				l.add(int64(i+1), kind == 'i')
			}
		}
		lines := l.doubtful(false, tc.lost)
		for i, mark := range tc.want {
			require.Equal(t, mark == 'x', lines.Has(int64(i+1)), "%+v, line %d", tc, i+1)
		}
	}
}

func TestLossBeyondTheAckLogCoversAllEarlierLines(t *testing.T) {
	const jobs = 2 * maxAckRanges
	var l ackLog
	for n := range int64(jobs) {
		l.add(2*n+3, false)
	}
	require.LessOrEqual(t, len(l.ranges), maxAckRanges)
	lines := l.doubtful(false, 10)
	require.EqualValues(t, 10, lines.Count())
	lines = l.doubtful(false, maxAckRanges+1)
	for n := range int64(jobs) {
		require.True(t, lines.Has(2*n+3))
	}
	require.False(t, lines.Has(2))
	require.Less(t, len((&submit.LossError{Lines: lines}).Error()), 300)
}
