package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// resumeLimit is the time within which a healthy majority must accept a job. A stalled leader
// resigns after 4.5 s and an election takes up to 1.5 s. The rest is a margin for a busy machine.
const resumeLimit = 20 * time.Second

// requireService checks that the cluster accepts a large job within the time limit r.resume. Call
// it only while a majority is healthy.
func (r *run) requireService(ctx context.Context) error { return r.requireServiceWithin(ctx, r.resume) }

func (r *run) requireServiceWithin(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	began := time.Now()
	if err := r.load.submit(ctx, r.cluster.Client, r.load.newRequest(bulkQueue, largePayload)); err != nil {
		return fmt.Errorf("a healthy majority accepted no job within %v: %w", limit, err)
	}
	r.slowestResume = max(r.slowestResume, time.Since(began))
	r.log.Printf("a job was accepted after %v", time.Since(began).Round(time.Millisecond))
	return nil
}

// lasting returns a fault of the leader or a follower that is repaired only after the other nodes
// have accepted a job. The fault must be alone in its round.
func lasting(name string, ofLeader bool, cause func(*run, *jobdtest.Node) (repair func(), err error)) kind {
	return kind{name, func(r *run, ctx context.Context, f fault) error {
		n, err := r.cluster.AwaitVoters(ctx, r.roster.members())
		if err != nil {
			return err
		}
		if !ofLeader {
			n = jobdtest.Without(r.targets(ctx, f), n)[0]
		}
		r.log.Printf("%s: %s", f.name, n)
		repair, err := cause(r, n)
		if err != nil {
			return err
		}
		defer repair()
		if !ofLeader {
			ctxtime.Sleep(ctx, 3*jobdtest.Failover) // give the follower time to disrupt the other nodes
		}
		return r.requireService(ctx)
	}}
}

var lastingKinds = []kind{
	lasting("leader's syncs hang", true, hangSyncs),
	lasting("leader loses large packets", true, holdLargePackets),
	lasting("leader is cut off", true, cutOff),
	lasting("follower's syncs hang", false, hangSyncs),
	lasting("follower loses large packets", false, holdLargePackets),
	lasting("follower is cut off", false, cutOff),
	{"all disks hang, then are slow", (*run).slowAllDisks},
	{"leader's certificate expires", (*run).expireCertificate},
}

// slowAllDisks hangs every disk until the leader has stepped down. It then makes syncs so slow that
// a vote takes longer than the initial election timeout. The cluster must still accept a job.
func (r *run) slowAllDisks(ctx context.Context, f fault) error {
	members := r.roster.members()
	leader, err := r.cluster.AwaitVoters(ctx, members)
	if err != nil {
		return err
	}
	r.log.Printf("%s: %v", f.name, members)
	orderAll := func(o faultdisk.Order) (err error) {
		for _, n := range members {
			err = errors.Join(err, armDiskFault(n, o))
		}
		return err
	}
	for _, n := range members {
		defer disarmDiskFault(n)
	}
	if err := orderAll(faultdisk.Order{Effect: faultdisk.Stall}); err != nil {
		return err
	}
	if err := jobdtest.Await(ctx, "the leader to step down", func() error { return leader.CheckMetric("jobd_primary", 0) }); err != nil {
		return err
	}
	if err := orderAll(faultdisk.Order{Effect: faultdisk.Slow, Delay: jobdtest.Failover}); err != nil {
		return err
	}
	return r.requireServiceWithin(ctx, 2*r.resume)
}

func hangSyncs(_ *run, n *jobdtest.Node) (func(), error) {
	return func() { disarmDiskFault(n) }, armDiskFault(n, faultdisk.Order{Effect: faultdisk.Stall})
}

func holdLargePackets(r *run, n *jobdtest.Node) (func(), error) {
	return r.cluster.Network.HoldLarge(peersOf(n)), nil
}

func cutOff(r *run, n *jobdtest.Node) (func(), error) { return r.cluster.Network.Hold(peersOf(n)), nil }
