package main

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestAlternateCancelsDrift(t *testing.T) {
	var order []string
	slowdown := 1.0
	means, err := alternate([]string{"a", "b"}, schedule{warmUp: 1, slices: 2, slice: 5}, func(name string, d time.Duration) (result, error) {
		order, slowdown = append(order, fmt.Sprint(name, int(d))), slowdown*1.5
		return result{cpu: slowdown, rate: float64(d)}, nil
	})
	require.NoError(t, err)
	require.Equal(t, []string{"a1", "b1", "b5", "a5", "a5", "b5"}, order)
	require.InEpsilon(t, means["a"][cpu], means["b"][cpu], 1e-9)
	require.InEpsilon(t, 5, means["a"][rate], 1e-9, "the warm-up is not counted")
}

func TestAlternateNamesTheFailedContender(t *testing.T) {
	_, err := alternate([]string{"a"}, oneShot, func(string, time.Duration) (result, error) { return result{}, errors.New("lost") })
	require.EqualError(t, err, "a: lost")
}

func TestRoundsOfAHalvedLoad(t *testing.T) {
	for total, want := range map[int]int{1: 1, 3: 3, 4: 3, 10: 5} {
		require.Equal(t, want, halved.rounds(total))
		require.Equal(t, total, standard.rounds(total))
	}
}

func TestEveryRoundMeasuresEveryContender(t *testing.T) {
	testserver.StartRedis(t, testserver.RedisOptions{}) // skips the test if there is no server
	l := observed[0]
	l.schedule = schedule{slices: 2, slice: time.Millisecond}
	r := &run{options: options{rounds: 2}, loads: []load{l}, baselineProgram: os.Args[0], begun: time.Now(), results: results{}}
	r.measureLoads()
	require.Empty(t, r.failures)
	for _, who := range append(contenderNames(l.contenders), baseline) {
		require.Len(t, r.results.values(l, who, rate), 2, who)
		require.Positive(t, r.results.mean(l, who, rate), who)
	}

	l.contenders = []contender{l.contenders[0], {name: "absent"}}
	r.loads, r.results = []load{l}, results{}
	r.measureLoads()
	require.Len(t, r.failures, 2)
	require.ErrorContains(t, r.failures[0], `no contender "absent"`)
	require.Empty(t, r.results, "a failed round counts for no contender")
}
