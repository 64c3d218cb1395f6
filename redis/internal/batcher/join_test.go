package batcher

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// joiner is a Sender that gives each job a random outcome.
type joiner struct {
	rig
	random *rand.Rand
	start  chan struct{}
	order  []string
	want   map[string]string // by job
	joined int
}

var errRefused = &fdengine.CallError{Fate: fdengine.Answered}

func (j *joiner) Send(_ context.Context, _ int, b *Batch) Result {
	<-j.start
	content, ok := b.Seal()
	if !ok {
		return Result{Err: errRefused}
	}
	require.LessOrEqual(j.t, content.Jobs, j.limits.BatchJobs)
	require.LessOrEqual(j.t, len(content.Body), j.limits.BatchBytes)
	require.LessOrEqual(j.t, content.Words, j.limits.maxWords())
	j.joined += len(b.joined)
	r := Result{Added: j.random.IntN(content.Jobs + 1), Err: errRefused, Failed: map[int]error{}}
	words, total := resp.NewReader([]byte(content.Body)), 0
	for i, width := range slices.Collect(b.Widths()) {
		var job string
		for range width {
			job, _ = words.Text()
		}
		total = total + width
		j.order = append(j.order, job)
		j.want[job] = fmt.Sprint("", errRefused)
		if i >= r.Added {
			continue
		}
		r.IDs, j.want[job] = append(r.IDs, "id of "+job), "id of "+job+" <nil>"
		if j.random.IntN(4) == 0 {
			r.Failed[i], j.want[job] = errors.New(job), job
		}
	}
	require.False(j.t, words.More())
	require.Equal(j.t, content.Words, total)
	return r
}

type idCallback func(string, error)

func (f idCallback) Done(id string, err error) { f(id, err) }

// Joined batches keep the order of their jobs, omit the withdrawn ones, and give each job its own outcome.
func TestJoinedBatchesActLikeOne(t *testing.T) {
	joined := 0
	for seed := range uint64(600) {
		synctest.Test(t, func(t *testing.T) {
			j := &joiner{rig: rig{t: t}, random: rand.New(rand.NewPCG(seed, 1)), start: make(chan struct{}), want: map[string]string{}}
			// The limit on words before and after the first handshake.
			guess, final := []int{1000, 3, 3}[seed%3], []int{1000, 1000, 3}[seed%3]
			maxWords := guess
			j.Queue = New(Limits{Workers: 1, BatchJobs: 3, BatchBytes: 16 * unit, Bytes: 1 << 20, Words: func() int { return maxWords }}, j)
			got, tickets := map[string]string{}, map[string]Ticket{}
			outcome := func(id string, err error) string { return strings.TrimSpace(fmt.Sprint(id, " ", err)) }
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			var order []string
			for n := range 60 {
				job, kind := fmt.Sprint(n), j.random.IntN(4)
				var done Callback
				if kind >= 2 {
					done = idCallback(func(id string, err error) { got[job] = outcome(id, err) })
				}
				words := slices.Repeat([]string{job}, 1+j.random.IntN(3))
				ticket, err := j.Add(t.Context(), words, Size(words), done)
				require.NoError(t, err)
				switch kind {
				case 0:
					status, _, _ := ticket.Wait(canceled)
					require.Equal(t, Withdrawn, status)
					continue
				case 1:
					tickets[job] = ticket
				}
				order = append(order, job)
			}
			maxWords = final
			close(j.start)
			_, err := j.Drain(t.Context())
			require.NoError(t, err)
			for job, ticket := range tickets {
				_, id, err := ticket.Wait(t.Context())
				got[job] = outcome(id, err)
			}
			require.Equal(t, order, j.order)
			require.Equal(t, j.want, got)
			jobs, bytes := j.Load()
			require.Zero(t, jobs+bytes)
			joined += j.joined
		})
	}
	require.Greater(t, joined, 500)
}

// unreachable is a Sender that fails each batch before it seals it.
type unreachable struct{ rig }

func (u *unreachable) Send(context.Context, int, *Batch) Result { return Result{Err: <-u.results} }

// The jobs of one batch wait for an unreachable server once, and not once for each overflow.
func TestOverflowsFailWithTheirBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &unreachable{rig{t: t, results: make(chan error)}}
		u.Queue = New(Limits{Workers: 1, BatchJobs: 3, BatchBytes: 1 << 20, Bytes: 1 << 20, Words: func() int { return 1 }}, u)
		defer u.Close()
		u.addAll("a", "b", "c", "d")
		u.finish(errRefused)
		require.Len(t, u.outcomes, 3)
		u.finish(errRefused)
		jobs, bytes := u.Load()
		require.Zero(t, jobs+bytes)
	})
}
