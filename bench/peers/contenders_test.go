package main

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// eachContender measures each client of the workload l twice, for the shortest possible time, and
// passes any error to the check function.
func eachContender(t *testing.T, l load, addr string, check func(t *testing.T, err error)) {
	l.callers = 2
	for _, who := range l.contenders {
		t.Run(l.name+"/"+who.name, func(t *testing.T) {
			c, err := who.open(addr, l)
			require.NoError(t, err)
			g := startCallers(c, l, 0)
			_, first := g.measure(0)
			r, second := g.measure(0)
			check(t, errors.Join(first, second, g.close()))
			require.Positive(t, r[rate])
		})
	}
}

func succeeds(t *testing.T, err error) { require.NoError(t, err) }

// listen starts a server that gives every SET the same reply and stores nothing.
func listen(t *testing.T, reply string) string {
	l, err := (&scripted.Null{Reply: reply}).Listen()
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

func TestEveryContenderRunsItsLoads(t *testing.T) {
	for _, l := range slices.Concat(calling[3:6], pipelined[3:], submitting, streaming[3:4], streaming[6:7], computing[1:2], subscribing, observed, putting) {
		eachContender(t, l, serve(t, l.server), succeeds)
	}
}

func TestEveryContenderChecksReplies(t *testing.T) {
	wrong := func(t *testing.T, err error) { require.ErrorContains(t, err, "wrong reply") }
	eachContender(t, calling[0], listen(t, "+OK\r\n"), wrong)
	for _, l := range slices.Concat(alone[:1], pipelined[3:], submitting) {
		eachContender(t, l, listen(t, "-ERR wrong reply\r\n"), wrong)
	}
}

func TestMixedPipelineReportsAFailedIncr(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	server.Text("SET", "user:session:0:visits", "many")
	eachContender(t, pipelined[4], server.Addr(), func(t *testing.T, err error) { require.ErrorContains(t, err, "not an integer") })
}

func TestCheckMixed(t *testing.T) {
	check := func(got string, counts ...int64) error {
		return checkMixed("v", len(counts), func(i int) (string, int64, error) { return got, counts[i], nil })
	}
	require.NoError(t, check("v", 7, 8, 9))
	require.ErrorContains(t, check("v", 7, 9, 8), "9 after 7")
	require.ErrorContains(t, check("w", 7), "wrong reply")
}
