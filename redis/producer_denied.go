package redis

import (
	"iter"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/batcher"
)

// This file corrects the outcome of a batch in parts for a lanetrace.DeniedPush.

// deniedJobs yields the index in the batch and the error of each job of such a push.
func (d *delivery) deniedJobs() iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		start := 0
		for _, p := range d.parts {
			for i := 0; p.denied != nil && i < p.Jobs; i++ {
				if !yield(start+i, p.denied) {
					return
				}
			}
			start += p.Jobs
		}
	}
}

// excludeDenied keeps the denied jobs of the attempt a from being acknowledged. It also forbids a
// resend, which might append them after a failover, and otherwise reports them as appended.
func (d *delivery) excludeDenied(a *laneOutcome) {
	for i, err := range d.deniedJobs() {
		a.Last = true
		if i >= a.result.Added {
			return
		}
		if a.result.Failed == nil {
			a.result.Failed = map[int]string{}
		}
		a.result.Failed[i] = err.Error()
	}
}

// failDenied reports the denied jobs as refused, even if the rest of their batch is in doubt.
func (d *delivery) failDenied(r *batcher.Result) {
	for i, err := range d.deniedJobs() {
		if r.Failed == nil {
			r.Failed = map[int]error{}
		}
		r.Failed[i] = jobError(fdengine.Answered, d.sends, nil, err)
	}
}
