package redis

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A part leaves out the words that an entry shares with the one before it: none, some or all of them.
func TestStreamEntriesInPartsKeepAllTheirFields(t *testing.T) {
	s := start(t, testserver.RedisOptions{})
	p, err := NewStreamProducer(connect(t, Options{Addr: s.Addr()}), ProducerOptions{Key: "jobs", Lanes: 1})
	require.NoError(t, err)
	queued := make(chan struct{})
	batchhook.Trace(p, &partsTracer{partJobs: 100, sending: func() { <-queued }})

	random := rand.New(rand.NewPCG(1, 2))
	var want [][]any
	var done sync.WaitGroup
	for range 1000 {
		fields := make([]any, []int{2, 4, 6, 6, 6, 6}[random.IntN(6)])
		for i := range fields {
			fields[i] = []string{"", "a", "a", "a", "a", "aa"}[random.IntN(6)]
		}
		want = append(want, fields)
		done.Add(1)
		require.NoError(t, p.AddAsync(bg, func(_ string, err error) { assert.NoError(t, err); done.Done() }, fields...))
	}
	close(queued)
	done.Wait()
	_, err = p.Shutdown(bg)
	require.NoError(t, err)

	entries, err := s.Do("XRANGE", "jobs", "-", "+")
	require.NoError(t, err)
	var stored [][]any
	for _, entry := range entries.([]any) {
		stored = append(stored, entry.([]any)[1].([]any))
	}
	require.Equal(t, want, stored)
}

// The result of a part has no ids, so only its number of words tells which entries precede a refused one.
func TestAStreamThatRunsOutOfIDsWithinAPartKeepsTrueFates(t *testing.T) {
	const jobs = 40
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	for room := range jobs {
		key := fmt.Sprint("jobs", room)
		s.Text("XADD", key, fmt.Sprintf("%d-%d", uint64(math.MaxUint64), math.MaxUint64-uint64(room)), "job", "old")
		p, err := NewStreamProducer(c, ProducerOptions{Key: key, Lanes: 1})
		require.NoError(t, err)
		queued := make(chan struct{})
		batchhook.Trace(p, &partsTracer{partJobs: 8, sending: func() { <-queued }})

		errs := make([]error, jobs)
		for i := range errs { // every third job shares fewer words, and so begins a run of the layout
			require.NoError(t, p.AddAsync(bg, func(_ string, err error) { errs[i] = err }, "group", i/3, "job", i))
		}
		close(queued)
		require.NoError(t, second(p.Shutdown(bg)))

		require.Equal(t, 1+room, s.Int("XLEN", key))
		for i, err := range errs {
			if i < room {
				require.NoError(t, err, "job %d with room for %d", i, room)
			} else {
				require.ErrorContains(t, err, "exhausted", "job %d with room for %d", i, room)
			}
		}
	}
}
