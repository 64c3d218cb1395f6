package main

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

const (
	certificateLife  = 5 * time.Second  // long enough for a node to load it while it is valid
	certificateGrace = 12 * time.Second // how long a leader may keep an expired one
)

// expireCertificate lets the leader's certificate expire, and then cuts off its clients. The others
// must take over, and the node must return after a renewal without a restart. The fault must be alone
// in its round.
func (r *run) expireCertificate(ctx context.Context, f fault) error {
	members := r.roster.members()
	n := pick(f, members)
	r.log.Printf("%s: %s", f.name, n)
	file := n.Dir + ".pem"
	issue := func(life time.Duration) error { return r.cluster.Authority.IssueTo(file, time.Now().Add(life)) }
	if err := issue(time.Hour); err != nil {
		return err
	}
	n.Process().Kill()
	if err := n.Start(ctx, members, "--tls-cert", file, "--tls-key", file); err != nil {
		return err
	}
	if err := n.AwaitReady(ctx); err != nil {
		return err
	}
	if err := r.electWithout(ctx, n, jobdtest.Without(members, n)[0]); err != nil {
		return err
	}
	if err := issue(certificateLife); err != nil {
		return err
	}
	ctxtime.Sleep(ctx, certificateLife)
	if err := n.Process().AwaitOutput(ctx, "this node's certificate is invalid"); err != nil {
		return err
	}
	r.cluster.Network.Cut(func(flow jobdtest.Flow) bool { return !flow.Peer })
	if err := r.requireServiceWithin(ctx, certificateGrace+r.resume); err != nil {
		return err
	}
	if err := issue(time.Hour); err != nil {
		return err
	}
	if err := n.AwaitReady(ctx); err != nil {
		return err
	}
	n.Process().Kill() // return to the shared certificate, which other faults renew
	return r.start(ctx, n)
}
