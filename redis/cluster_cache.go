package redis

import (
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// masterCheck bounds the staleness of a shard's cache. A demoted master can keep its connection, answer
// PING and send no invalidation, and a hit gets no redirect.
type masterCheck struct {
	confirmed atomic.Pointer[time.Time] // when the last request was sent that the server answered as a master
	running   atomic.Bool
}

// recentlyMaster reports whether the cache of a shard may answer a read, and starts a check of the role if
// one is due. Nothing is checked while the cache is idle, so the first read after a long pause goes to
// the server, which redirects it or so confirms its role.
func (n *node) recentlyMaster() bool {
	confirmed := n.master.confirmed.Load()
	if confirmed == nil {
		return false
	}

	part := func(d time.Duration) time.Duration { return min(max(d, 0), time.Hour) }
	switch age := time.Since(*confirmed); {
	case age < rolePollEvery:
	case age >= rolePollEvery+part(n.host.PingEvery)+part(n.dial.ReadTimeout):
		return false
	case !n.master.running.Load() && !n.master.running.Swap(true):
		n.leases.Go(n.checkMaster)
	}
	return true
}

func (n *node) checkMaster() {
	defer n.master.running.Store(false)

	asked := time.Now()
	switch n.roles.sharedRole(n.leases.Open) {
	case "master":
		n.master.confirmed.Store(&asked)
		return
	case "replica":
		n.master.confirmed.Store(nil)
		n.owner.refresh()
	}
	ctxtime.Sleep(n.leases.Open, rolePollEvery)
}
