package producer

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var errNoResult = errors.New("the call got no result")

// entry is a job as the server holds it.
type entry struct{ job, id string }

// read returns the jobs of q on a server, the oldest first.
func (q *queue) read(t *testing.T, s *testserver.Redis) (all []entry) {
	const page = 20_000
	w := s.Witness()
	for from := "-"; ; {
		read := []string{"LRANGE", q.key(), strconv.Itoa(len(all)), strconv.Itoa(len(all) + page - 1)}
		if q.stream {
			read = []string{"XRANGE", q.key(), from, "+", "COUNT", strconv.Itoa(page)}
		}
		v, err := w.Do(read...)
		require.NoError(t, err)
		if len(v.([]any)) == 0 {
			break
		}
		for _, element := range v.([]any) {
			if parts, ok := element.([]any); ok {
				all = append(all, entry{job: parts[1].([]any)[1].(string), id: parts[0].(string)})
				from = "(" + parts[0].(string)
			} else {
				all = append(all, entry{job: element.(string)})
			}
		}
	}
	if q.options.Left {
		slices.Reverse(all)
	}
	return all
}

// counts is the result of comparing the outcomes of calls with the server's data.
type counts struct {
	acked, lost, duplicated int
	failed                  int // calls without a short deadline that returned an error
	notSent, maybe          int // calls that failed with the fates NotSent and MaybeExecuted
	unconfirmed             int // calls that failed with ErrUnconfirmed; not counted in maybe
	phantom                 int // jobs on the server that were reported as not added or were never submitted
	reordered               int // acknowledged jobs stored after a later job of the same caller
	wrongID                 int // jobs stored under a different id than the call returned
}

func (c *counts) add(o counts) {
	*c = counts{
		c.acked + o.acked, c.lost + o.lost, c.duplicated + o.duplicated, c.failed + o.failed, c.notSent + o.notSent,
		c.maybe + o.maybe, c.unconfirmed + o.unconfirmed, c.phantom + o.phantom, c.reordered + o.reordered, c.wrongID + o.wrongID,
	}
}

// judge returns the counts for the stored jobs, and the first error of a call that counts as failed.
func (q *queue) judge(stored []entry) (n counts, first error) {
	copies, latest := map[*call]int{}, make([]int, len(q.calls))
	ordered := !q.async() || q.options.Lanes == 1
	for _, e := range stored {
		var caller, index int
		if _, err := fmt.Sscanf(e.job, "%d:%d", &caller, &index); err != nil || caller >= len(q.calls) || index >= len(q.calls[caller]) {
			n.phantom++
			continue
		}
		c := q.calls[caller][index]
		copies[c]++
		switch {
		case copies[c] > 1:
			n.duplicated++
		case c.err != nil:
			if fdengine.FateOf(c.err) != fdengine.MaybeExecuted && !errors.Is(c.err, redis.ErrUnconfirmed) {
				n.phantom++
			}
		case c.id != e.id:
			n.wrongID++
		case ordered && index < latest[caller]:
			n.reordered++
		default:
			latest[caller] = index
		}
	}
	for caller, calls := range q.calls {
		for _, c := range calls {
			switch fate := fdengine.FateOf(c.err); {
			case c.err == nil:
				n.acked++
				if copies[c] == 0 {
					n.lost++
				}
				continue
			case errors.Is(c.err, redis.ErrUnconfirmed):
				n.unconfirmed++
			case fate == fdengine.NotSent:
				n.notSent++
			case fate == fdengine.MaybeExecuted:
				n.maybe++
			}
			if !q.impatient(caller) {
				n.failed++
				if first == nil {
					first = c.err
				}
			}
		}
	}
	return n, first
}

func TestTheJudgeFindsEachViolation(t *testing.T) {
	q := &queue{deadlines: true, calls: [][]*call{{{}, {}, {err: &fdengine.CallError{Fate: fdengine.NotSent}}}}}
	a, b := entry{job: "0:0"}, entry{job: "0:1"}
	for _, c := range []struct {
		stored []entry
		want   counts
	}{
		{[]entry{a, b}, counts{}},
		{[]entry{a}, counts{lost: 1}},
		{[]entry{a, b, a}, counts{duplicated: 1}},
		{[]entry{b, a}, counts{reordered: 1}},
		{[]entry{a, b, {job: "0:2"}, {job: "0:3"}}, counts{phantom: 2}},
		{[]entry{a, {job: "0:1", id: "1-0"}}, counts{wrongID: 1}},
	} {
		c.want.add(counts{acked: 2, notSent: 1})
		got, _ := q.judge(c.stored)
		require.Equal(t, c.want, got)
	}
}

func TestOnlyUnconfirmedOrMaybeExecutedFailuresMayBeStored(t *testing.T) {
	q := &queue{calls: [][]*call{{
		{err: &fdengine.CallError{Fate: fdengine.Answered, Class: redis.ErrUnconfirmed}},
		{err: &fdengine.CallError{Fate: fdengine.MaybeExecuted}},
		{err: &fdengine.CallError{Fate: fdengine.Answered}},
	}}}
	got, _ := q.judge([]entry{{job: "0:0"}, {job: "0:1"}, {job: "0:2"}})
	require.Equal(t, counts{failed: 3, unconfirmed: 1, maybe: 1, phantom: 1}, got)
}
