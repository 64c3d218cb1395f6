package target

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// gaps returns a gap for each pair of positions.
func gaps(positions ...int64) (all []lanetrace.Gap) {
	for i := 0; i < len(positions); i += 2 {
		all = append(all, lanetrace.Gap{From: positions[i], To: positions[i+1]})
	}
	return all
}

func TestDoubtfulLines(t *testing.T) {
	for _, tc := range []struct {
		// One character per line: n = job without an ID, N = the same in a new lane, r = refused, i = job
		// with an ID, . = not sent to this server
		log  string
		gaps []lanetrace.Gap
		want string // one character per line: x = in doubt
	}{
		{"nnnnnn", gaps(4, 6), "....xx"},
		{"nn.n.", gaps(1, 3), ".x.x."},
		{"iniini", gaps(1, 2), "..xxxx"},
		{"inni", gaps(1, 2), "..xx"},
		{"iin", gaps(0, 1), "xxx"},
		{"nnnnnn", gaps(1, 2, 3, 5), ".x.xx."},
		{"nnrrnn", gaps(2, 5), "....x."},
		{"nininn", gaps(1, 2), ".xxx.."},
		{"nnNnn", gaps(0, 2), "..xx."},
	} {
		var l ackLog
		var at place
		for i, kind := range tc.log {
			if kind == 'N' {
				at = place{key: at.key + 1}
			}
			switch kind {
			case 'i':
				l.add(int64(i+1), place{second: true})
			case 'r':
				at.position++
			case 'n', 'N':
				at.position++
				l.add(int64(i+1), at)
			}
		}
		lines := l.doubtful(false, tc.gaps)
		for i, mark := range tc.want {
			require.Equal(t, mark == 'x', lines.Has(int64(i+1)), "%+v, line %d", tc, i+1)
		}
	}
}

func TestLossBeyondTheAckLogCoversAllEarlierLines(t *testing.T) {
	const jobs = 2 * maxAckRanges
	var l ackLog
	for n := range int64(jobs) {
		l.add(2*n+3, place{position: n + 1})
	}
	require.LessOrEqual(t, len(l.ranges), maxAckRanges)
	lines := l.doubtful(false, gaps(jobs-10, jobs))
	require.EqualValues(t, 10, lines.Count())
	lines = l.doubtful(false, gaps(jobs-maxAckRanges-1, jobs))
	for n := range int64(jobs) {
		require.True(t, lines.Has(2*n+3))
	}
	require.False(t, lines.Has(2))
	require.Less(t, len((&submit.LossError{Lines: lines}).Error()), 300)
}
