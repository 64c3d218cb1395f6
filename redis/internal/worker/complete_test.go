package worker

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// sizedScript records the size of each completion, and fails those above a limit.
type sizedScript struct {
	*script
	limit int
	sizes []int
}

func (s *sizedScript) Complete(ctx context.Context, jobs ...Job) error {
	s.mu.Lock()
	s.sizes = append(s.sizes, len(jobs))
	s.mu.Unlock()
	if len(jobs) > s.limit {
		return fault{kind: Temporary}
	}
	return s.script.Complete(ctx, jobs...)
}

// Many jobs end after 2 s, beside one that takes 20 s and one that fails.
func TestJobsThatEndTogetherShareACompletion(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // a yield then lets the others run
	const jobs = 200
	for name, test := range map[string]struct {
		stopAt, outage time.Duration
		limit          int
		want           string // what becomes of each of them
	}{
		"running":           {time.Minute, 1, jobs, "complete@2"},
		"stopping":          {second, 1, jobs, "complete@2"},
		"outage":            {time.Minute, 9 * second, jobs, "complete@9"},
		"stop in an outage": {second, 6 * second, jobs, "complete@6"},
		"stop, no server":   {second, 8 * second, jobs, ""},
		"request too large": {time.Minute, 1, 1, "complete@2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &sizedScript{limit: test.limit, script: &script{
					jobs: slices.Repeat([]scriptedJob{{takes: 2 * second}}, jobs), began: time.Now(),
					faults: map[string]fault{"complete": {Temporary, test.outage}},
				}}
				s.jobs = append(s.jobs, scriptedJob{takes: 20 * second}, scriptedJob{takes: 2 * second, err: errFailed})
				s.worker = New(s, Options{Parallel: 2 * jobs, Tries: 3, TTR: time.Hour, Grace: second})
				ctx, cancel := context.WithTimeout(t.Context(), test.stopAt)
				defer cancel()
				require.NoError(t, s.worker.Run(ctx))
				want := strings.Repeat("start@0 "+test.want+" ", jobs) + "start@0 release@2 start@0 complete@20"
				require.ElementsMatch(t, strings.Fields(want), s.calls)
				require.Greater(t, slices.Max(s.sizes), 10)
			})
		})
	}
}

func TestCompletionHasAtMostAThousandJobs(t *testing.T) {
	s := &sizedScript{script: new(script), limit: 1000}
	w := New(s, Options{Parallel: 5000})
	w.reserving, w.storing = t.Context(), t.Context()
	gathering := &completion{tries: make([]*try, 999)}
	w.completing.open = gathering
	w.running.Add(2)
	w.complete(new(try))
	w.complete(new(try))
	require.Len(t, gathering.tries, 1000)
	require.Equal(t, []int{1}, s.sizes)
}

func TestGatheringPausesWhileYieldsAreSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g gatherer
		yields := func(takes time.Duration) (n int) {
			for range 1000 {
				g.gather(func() int { n++; time.Sleep(takes); return 1 })
			}
			return n - 1000
		}
		require.Less(t, yields(time.Millisecond), 30)
		require.Greater(t, yields(0), 800)
	})
}
