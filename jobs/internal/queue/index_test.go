package queue

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestIndexSetMatchesASortedSlice(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	phase := tally.Count(750, 3000) // steps of filling or draining; enough for several runs of words
	for _, most := range []uint64{200, 100_000, 1 << 60} {
		var set indexSet
		var model []uint64
		for step := range 4 * phase {
			n := 1 + rnd.Uint64N(most)
			if draining := step/phase%2 == 1; draining && len(model) > 0 {
				i := rnd.IntN(len(model))
				set.remove(model[i])
				model = slices.Delete(model, i, i+1)
			} else if i, found := slices.BinarySearch(model, n); !found {
				set.add(n)
				model = slices.Insert(model, i, n)
			}
			after := rnd.Uint64N(most)
			count := rnd.IntN(2) * rnd.IntN(300)
			want := uint64(0)
			if i, _ := slices.BinarySearch(model, after+1); i+count < len(model) {
				want = model[i+count]
			}
			require.Equal(t, want, set.skip(after, count))
			if i, _ := slices.BinarySearch(model, after); after != 0 {
				require.Equal(t, append([]uint64{0}, model[max(0, i-1):i]...)[min(i, 1)], set.previous(after))
			}
		}
	}
}

// newLargeRig returns a state with more jobs than one bulk step visits. The jobs are in several states,
// and five of them are in the queue "rare".
func newLargeRig(t *testing.T) *rig {
	r := newRig(t)
	var all []wire.Request
	for i := range bulkVisits + 5000 {
		j := wire.Job{ID: fmt.Sprint(i), Queue: "q", Tries: 1}
		if i%26_000 == 100 {
			j.Queue = "rare"
		}
		all = append(all, wire.Submit{Job: j})
	}
	r.apply(all...)
	for i := range 40 {
		r.apply(wire.Cancel{ID: fmt.Sprint(i * 7)})
	}
	r.pass(time.Hour)
	for range 3 {
		r.apply(wire.Lease{Queue: "q", Count: 500, For: time.Minute})
	}
	r.pass(time.Hour)
	r.apply(wire.Lease{Queue: "q", Count: 50, For: time.Minute})
	return r
}

// List fills a page however many other jobs lie between the matches, and does not visit those other
// jobs.
func TestListVisitsOnlyItsMatches(t *testing.T) {
	r := newLargeRig(t)
	for _, j := range r.jobs {
		if j.state == waiting && j.queue.Name == "q" {
			j.queue = nil // List would panic if it visited this job
		}
	}
	for q, want := range map[wire.List]int{
		{Queue: "rare"}: 5, {Queue: "rare", State: wire.Waiting}: 5, {Queue: "q", State: wire.Running}: 50,
		{State: wire.Running}: 50, {State: wire.Done}: 0, {Queue: "none"}: 0, {State: "unknown"}: 0,
		{Queue: "rare", Newest: true}: 5, {Retrying: true}: 0, {Queue: "q", Retrying: true, Newest: true}: 0,
	} {
		p := r.List(q)
		require.Len(t, p.Jobs, want, "%+v", q)
		require.Zero(t, p.Next, "%+v", q)
	}
}

// scanStep computes the expected result of a bulk step by scanning all jobs. This is the version 3
// rule, which every replica must follow.
func scanStep(s *State, q wire.Bulk) (p wire.Progress) {
	p.Last = cmp.Or(q.Last, s.last)
	if !q.Cancel {
		q.State = wire.Failed
	}
	visited := 0
	for _, j := range s.jobs {
		switch {
		case j.index <= q.After || j.isForgotten():
			continue
		case j.index > p.Last:
			return p
		case p.Changed == bulkChanges || visited == bulkVisits:
			p.Next = j.index - 1
			return p
		}
		visited++
		if (q.Queue == "" || q.Queue == j.queue.Name) && (q.State == names[j.state] || q.State == "" && !j.hasEnded()) {
			p.Changed++
		}
	}
	return p
}

func TestBulkStepsMatchFullScan(t *testing.T) {
	r := newLargeRig(t)
	for _, q := range []wire.Bulk{
		{Cancel: true, Filter: wire.Filter{Queue: "rare"}, Last: 60_000},
		{Cancel: true, Filter: wire.Filter{Queue: "rare"}},
		{Filter: wire.Filter{Queue: "none"}},
		{},
		{Cancel: true, Filter: wire.Filter{State: wire.Running}, After: 1520},
		{Cancel: true, Last: 4000},
		{Cancel: true, After: 103_000},
	} {
		for more := true; more; {
			want := scanStep(r.State, q)
			got, err := wire.ReadProgress(r.apply(q))
			require.NoError(t, err)
			require.Equal(t, want, got, "%+v", q)
			q.After = got.Next
			q.Last = got.Last
			more = got.Next != 0
		}
		unfinished := 0
		for _, q := range r.Queues() {
			unfinished += q.Waiting + q.Delayed + q.Running
		}
		require.Equal(t, unfinished, r.Usage().Unfinished)
	}
}
