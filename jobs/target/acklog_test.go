package target

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/submit"
)

func TestDoubtfulLines(t *testing.T) {
	for _, tc := range []struct {
		log         string // one character per line: n = job without an ID, i = job with an ID, . = not acknowledged by this server
		lost, since int64
		want        string // one character per line: x = in doubt
	}{
		{"nnnnnn", 2, 1, "...xx."},
		{"nnnnnn", 2, 0, "....xx"},
		{"nn.n.n.n", 2, 2, ".x.x...."},
		{"iniininn", 1, 2, "..xxxx.."},
		{"innin", 1, 1, "..xx."},
		{"iinn", 9, 1, "xxx."},
	} {
		var l ackLog
		for i, kind := range tc.log {
			if kind != '.' {
				l.add(int64(i+1), kind == 'i')
			}
		}
		lines := l.doubtful(false, tc.lost, tc.since)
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
	lines := l.doubtful(false, 10, 0)
	require.EqualValues(t, 10, lines.Count())
	lines = l.doubtful(false, maxAckRanges+1, 0)
	for n := range int64(jobs) {
		require.True(t, lines.Has(2*n+3))
	}
	require.False(t, lines.Has(2))
	require.Less(t, len((&submit.LossError{Lines: lines}).Error()), 300)
}
