package main

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/scripted"
)

func TestMain(m *testing.M) {
	// rueidis waits five seconds between two looks at the topology of a cluster, also when it is closed meanwhile.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/rueidis.(*clusterClient)._refresh.func2"))
}

// eachContender runs f for the Redis clients of a cell.
func eachContender(t *testing.T, c cell, f func(t *testing.T, who contender)) {
	for _, who := range rowsOf(c, bars) {
		t.Run(c.name+"/"+who.name, func(t *testing.T) { f(t, who) })
	}
}

func listen(t *testing.T, reply string) string {
	l, err := (&scripted.Null{Reply: reply}).Listen()
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

func TestEveryContenderRunsThroughACell(t *testing.T) {
	for _, c := range slices.Concat(calling[3:6], pipelined[:1], computing[1:2], putting) {
		addr := serve(t, c.server)
		c.callers = 2
		eachContender(t, c, func(t *testing.T, who contender) {
			r, err := measure(who, c, addr, 1000, 10*time.Millisecond)
			require.NoError(t, err)
			require.Positive(t, r[rate])
		})
	}
}

func TestAWrongReplyIsNoticedWhoeverGetsIt(t *testing.T) {
	forgets, refuses := listen(t, "+OK\r\n"), listen(t, "-ERR wrong reply\r\n")
	for c, addr := range map[cell]string{calling[0]: forgets, alone[0]: refuses, pipelined[0]: refuses} {
		eachContender(t, c, func(t *testing.T, who contender) {
			_, err := measure(who, c, addr, 1000, 10*time.Millisecond)
			require.ErrorContains(t, err, "wrong reply")
		})
	}
}

func TestBarsNameContendersThatExist(t *testing.T) {
	for _, b := range bars {
		require.Len(t, rowsOf(cell{name: b.cells[0]}, []bar{b}), 1+len(b.others), b.title)
	}
}

func TestABarIsTheMeanOrTheWorstOfItsCells(t *testing.T) {
	rs := results{"x": {ours: {{rate: 2, cpu: 2}}}, "y": {ours: {{rate: 8, cpu: 8}}}}
	both := []string{"x", "y"}
	require.InDelta(t, 4, rs.overall(bar{cells: both, who: ours, by: cpu, mean: true}), 1e-9)
	require.InDelta(t, 8, rs.overall(bar{cells: both, who: ours, by: cpu}), 1e-9)
	require.InDelta(t, 2, rs.overall(bar{cells: both, who: ours, by: rate}), 1e-9)
	require.Zero(t, rs.overall(bar{cells: []string{"failed", "x"}, who: ours, by: cpu}))
}

func TestABarIsJudgedByTheBestOfTheOthers(t *testing.T) {
	rs := results{"x": {"ours": {{rate: 30, cpu: 6}, {rate: 10, cpu: 9}}, "a": {{rate: 10, cpu: 3}, {}}, "b": {{rate: 20, cpu: 1}, {rate: 20, cpu: 3}}}}
	v, best := rs.judge(bar{by: rate, who: "ours", others: []string{"a", "b"}}, "x")
	require.Equal(t, "b", best)
	require.InDelta(t, 1.0, v, 1e-9)
	v, best = rs.judge(bar{by: cpu, who: "ours", others: []string{"a", "b"}}, "x")
	require.Equal(t, "b", best)
	require.InDelta(t, 4.5, v, 1e-9)
}

func TestAFullRunReplacesTheLastResults(t *testing.T) {
	root := t.TempDir()
	page := filepath.Join(root, manual)
	require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(root, chartFile)), 0o755))
	require.NoError(t, os.WriteFile(page, []byte("before\n<!-- make peers: begin -->\nold\n<!-- make peers: end -->\nafter\n"), 0o644))

	r := run{bars: bars, rounds: 1, begun: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC), disturbs: []float64{1}, results: results{}}
	for i, c := range cells {
		r.results[c.name] = map[string][]result{}
		for j, who := range rowsOf(c, bars) {
			r.results[c.name][who.name] = []result{{rate: float64(100 + i + 10*j), cpu: float64(1000 - i - 100*j), p99: 5}}
		}
	}
	require.NoError(t, r.write(root))

	text, err := os.ReadFile(page)
	require.NoError(t, err)
	require.Regexp(t, `(?s)^before\n.*\| 8 callers \| 1000 \| 900 \| .* 2.50 \|\n.*after\n$`, string(text))
	require.NotContains(t, string(text), "\nold\n")
	require.NotContains(t, string(text), "missed")
	require.Contains(t, r.verdicts(), "| 0.95: **missed** | 0.70: **missed** |")
	require.Contains(t, r.verdicts(), "| 0.56: met | 0.95: **missed** |")
	chart, err := os.ReadFile(filepath.Join(root, chartFile))
	require.NoError(t, err)
	require.NoError(t, xml.Unmarshal(chart, new(struct{})))
}
