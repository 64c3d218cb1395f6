package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// kind is a type of fault. Its inject function causes the fault and returns once it has been
// repaired.
type kind struct {
	name   string
	inject func(*run, context.Context, fault) error
}

var (
	// basicKinds are the faults that also occur during the upgrade.
	basicKinds = []kind{
		{"kill", (*run).killNode},
		{"pause", (*run).pauseNode},
		{"partition", (*run).partition},
		{"one-way partition", (*run).partitionOneWay},
		{"broken link", (*run).breakLink},
		{"cut connections", (*run).cutConnections},
		{"drop replies", (*run).dropReplies},
		{"drop replies", (*run).dropReplies},
		{"stop worker", (*run).stopWorker},
		{"kill worker", (*run).killWorker},
		{"pause worker", (*run).pauseWorker},
	}
	// laterKinds come after it, because several need the overlay, which only the jobd under test has.
	laterKinds = []kind{
		{"terminate", (*run).terminateNode},
		{"wipe disk", (*run).wipeDisk},
		{"damage disk", (*run).damageDisk},
		{"stall syncs", (*run).stallSyncs},
		{"fail a sync", (*run).failSync},
		{"power cut", (*run).cutPower},
		{"thin links", (*run).throttleLinks},
		{"lose large packets", (*run).loseLargePackets},
		{"renew certificates", (*run).renewCertificates},
		{"change membership", (*run).changeMembership},
		{"change membership", (*run).changeMembership},
		{"skew clock", (*run).skewClock},
		{"jump clock", (*run).jumpClock},
	}
	upgrade       = kind{"upgrade", (*run).upgradeNode}
	staleMajority = kind{"stale majority", (*run).staleMajority}
	killAll       = kind{"kill all", (*run).killAll}
)

// electionSyncs is the number of disk syncs that a candidate makes in an election, if it needs one
// to store its term and two to store its vote.
const electionSyncs = 3

// fault is a scheduled fault.
type fault struct {
	kind
	delay    time.Duration // time since the start of the previous fault
	duration time.Duration
	rand     *rand.Rand // per-fault source, so that choices do not depend on goroutine scheduling
}

// round is a series of overlapping faults. After each round the cluster must accept a job, and its
// jobs are audited.
type round []fault

// schedule derives at least o.faults faults from the seed. It includes every kind of fault even if
// o.faults is small. If mixed is set, the first round upgrades the cluster.
func schedule(o options, mixed bool) (rounds []round) {
	rng := rand.New(rand.NewPCG(o.seed, 0))
	count := 0
	add := func(kinds ...kind) {
		var r round
		for _, k := range kinds {
			r = append(r, fault{
				kind:     k,
				delay:    time.Duration(rng.Int64N(int64(2 * o.gap))),
				duration: time.Duration(rng.Int64N(int64(4 * o.gap))),
				rand:     rand.New(rand.NewPCG(rng.Uint64(), 0)),
			})
		}
		rounds, count = append(rounds, r), count+len(r)
	}
	shuffled := func(groups ...[]kind) []kind {
		kinds := slices.Concat(groups...)
		rng.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		return kinds
	}
	if mixed {
		one := []kind{upgrade}
		add(slices.Concat(one, shuffled(slices.Repeat(basicKinds, 1+o.faults/200), one), one)...)
	}
	// Election power cuts come early, while the cluster still has three members. A short run cuts
	// power only at the election's last sync.
	for i := range min(electionSyncs, 1+o.faults/100) {
		add(cutElection(electionSyncs - 1 - i))
	}
	for _, k := range lastingKinds {
		add(k)
	}
	for i := 0; i == 0 || count < o.faults; i++ {
		if i%4 == 0 { // these two faults affect every node, so each gets its own round
			add(staleMajority)
			add(killAll)
		}
		add(shuffled(basicKinds, laterKinds)...)
	}
	return rounds
}

// either returns true half of the time.
func (f fault) either() bool { return f.rand.IntN(2) == 0 }

func pick[T any](f fault, from []T) T { return from[f.rand.IntN(len(from))] }
