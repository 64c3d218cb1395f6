package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/netdial"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
)

// referrals checks a leader that is not among the client's addresses. Behind a tunnel, the address
// that it advertises may lead to another cluster. It is safe for concurrent use.
type referrals struct {
	o         *Options
	listed    []string
	unchecked sync.Map // maps the address of such a leader to that of the follower that named it
}

// ask is like [Options.ask], and records a referral to an unlisted leader.
func (r *referrals) ask(ctx context.Context, addr string) (cluster.Role, error) {
	role, err := r.o.ask(ctx, addr)
	if leader := cluster.Announced(role.Master, addr, nil); leader != "" && !slices.Contains(r.listed, leader) {
		r.unchecked.Store(leader, addr)
	}
	return role, err
}

// check returns an error if a follower named leader, unless both answer and are of one cluster.
func (r *referrals) check(ctx context.Context, leader string) error {
	value, _ := r.unchecked.Load(leader)
	follower, referred := value.(string)
	if !referred {
		return nil
	}
	client := peer.Client{Dial: peer.DialerWith(r.o.names, nil)}
	if r.o.TLS != nil {
		client.Dial = peer.DialerWith(r.o.names, cmp.Or(r.o.renewedTLS(leader), r.o.TLS))
	}
	client.Secret, _ = r.o.acceptedSecrets()
	answers, silent := client.Survey(netdial.ForDiscovery(ctx, false), []string{follower, leader}, 2*time.Second)
	own, answered := answers[follower]
	if !answered { // silent is not wrapped, since a refusal in it may come from another cluster
		return fmt.Errorf("%w: cannot confirm that the leader %s is in the cluster of %s: %v", cluster.ErrClusterNotReady, leader, follower, silent)
	}
	if own.Cluster != answers[leader].Cluster {
		return fmt.Errorf("%w: %w", cluster.ErrClusterNotReady, peer.LeaderOutOfReach(follower, leader, silent))
	}
	r.unchecked.Delete(leader)
	return nil
}
