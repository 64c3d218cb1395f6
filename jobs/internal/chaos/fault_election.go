package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// longFailoverFlags holds flags that set a long failover timeout. A node with them stays a follower until
// [jobdtest.Node.Campaign] is called, even on a slow machine.
var longFailoverFlags = []string{"--failover", "1m"}

// cutElection returns a fault that cuts a candidate's power after the given number of syncs in its
// election. The candidate last voted for a node that has since missed acknowledged jobs. After the
// restart, that stale node requests its vote again. The fault needs three members and must be alone
// in its round.
func cutElection(syncs int) kind {
	return kind{"power cut in an election", func(r *run, ctx context.Context, f fault) error {
		leader, err := r.cluster.AwaitVoters(ctx, r.roster.members())
		if err != nil {
			return err
		}
		followers := jobdtest.Without(r.targets(ctx, f), leader)
		stale, voter := followers[0], followers[1]
		r.log.Printf("%s: leader=%s stale=%s voter=%s syncs=%d", f.name, leader, stale, voter, syncs)
		if err := r.electWithout(ctx, stale, leader); err != nil {
			return err
		}
		if err := r.electWithout(ctx, leader, voter, longFailoverFlags...); err != nil {
			return err
		}
		stale.Process().Kill()
		if err := r.load.submitBatch(ctx, backlogQueue, 20, smallPayload); err != nil {
			return err
		}
		leader.Process().Kill()

		ctxtime.Sleep(ctx, jobdtest.Failover/5) // let appends finish, so that their syncs are not counted
		if err := armDiskFault(voter, faultdisk.Order{Effect: faultdisk.PowerCut, Suffix: ".log", Skip: syncs}); err != nil {
			return err
		}
		_ = voter.Campaign(ctx) // the power cut may come before the reply
		if err := r.awaitPowerCut(ctx, f, voter, 2*jobdtest.Failover); err != nil {
			return err
		}
		return errors.Join(r.campaignFirst(ctx, stale, voter), r.start(ctx, stale, leader))
	}}
}

// electWithout kills the node absent and makes the node winner the leader, which needs the third
// member's vote. It then restarts the killed node with flags.
func (r *run) electWithout(ctx context.Context, winner, absent *jobdtest.Node, flags ...string) error {
	absent.Process().Kill()
	if err := jobdtest.Await(ctx, winner.Name+" to lead", func() error {
		if winner.CheckMetric("jobd_primary", 1) == nil {
			return nil
		}
		err := winner.Campaign(ctx)
		ctxtime.Sleep(ctx, jobdtest.Failover/2)
		return errors.Join(err, winner.CheckMetric("jobd_primary", 1))
	}); err != nil {
		return err
	}
	if err := absent.Start(ctx, r.roster.members(), flags...); err != nil {
		return err
	}
	return absent.AwaitReady(ctx)
}

// campaignFirst starts both nodes and makes candidate request a vote, while it stalls the voter's
// outgoing connections so that the voter cannot campaign first. It then kills the candidate.
func (r *run) campaignFirst(ctx context.Context, candidate, voter *jobdtest.Node) error {
	defer r.cluster.Network.Hold(func(flow jobdtest.Flow) bool { return flow.Peer && flow.Dialer() == voter })()
	defer func() { candidate.Process().Kill() }()
	if err := errors.Join(r.start(ctx, voter), candidate.Start(ctx, r.roster.members(), longFailoverFlags...)); err != nil {
		return err
	}
	if err := candidate.Campaign(ctx); err != nil {
		return fmt.Errorf("%s: %w", candidate, err)
	}
	ctxtime.Sleep(ctx, 2*jobdtest.Failover)
	return nil
}
