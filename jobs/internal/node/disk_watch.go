package node

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/bytesize"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

const (
	capacityInterval = time.Second
	capacityTimeout  = 500 * time.Millisecond
	capacityTTL      = 5 * time.Second // how long a member's last reported capacity counts toward the cluster's limits

	minReserve = 8 << 20
)

func freeBytes(dir string) (int64, error) {
	free, _, err := diskSpace(dir)
	return free, err
}

// capacity returns this node's limits and its free space now.
func (n *Node) capacity() peer.Capacity {
	l := n.o.Limits
	free, err := freeBytes(n.o.Dir)
	if err != nil {
		l.MinFree = -1
	}
	return peer.Capacity{MaxJobs: l.MaxJobs, MaxRecords: l.MaxRecords, MaxBytes: l.MaxBytes, MinFree: l.MinFree, Free: n.usable(free)}
}

// usable returns the bytes available to the node: the file system's free bytes, plus the node's
// reserve, minus the space for its next snapshot.
func (n *Node) usable(free int64) int64 { return max(0, free+n.store.Reserved()-n.nextSnapshot.Load()) }

// reserveSpace reserves the disk space needed to run the remaining jobs once the disk is full. That
// covers a new snapshot, which is written beside the previous one, and the growth of job records as
// jobs run. The first part is 1.5 times the current snapshot. The second grows with the backlog, up
// to store.WorkingSpace or half of MinFree, whichever is less.
func (n *Node) reserveSpace() {
	g, snapshot := n.machine.growth(), n.store.Snapshot().Size*3/2
	n.nextSnapshot.Store(max(snapshot, g.cost))
	if minFree := n.o.Limits.MinFree; minFree > 0 {
		n.store.Reserve(snapshot + min(minReserve+2*g.live, store.WorkingSpace, minFree/2))
	} else {
		n.store.Reserve(0)
	}
}

// headroom returns the bytes that can be written until new jobs are refused, and until the disk is full.
func (n *Node) headroom() (spare, free int64) {
	free, err := freeBytes(n.o.Dir)
	if err != nil {
		return math.MaxInt64, math.MaxInt64
	}
	free = n.usable(free)
	return max(0, free-max(0, n.o.Limits.MinFree)), free
}

// watchDisk reports low disk space, and hands leadership to a node that has room.
func (n *Node) watchDisk() {
	var tried time.Time
	for ctxtime.Sleep(n.ctx, tickInterval) {
		n.reserveSpace()
		c := n.capacity()
		full := c.Free < c.MinFree
		if was := n.full.Swap(full); full && !was {
			n.o.Log.Error("the disk is nearly full: new jobs are refused",
				"dir", n.o.Dir, "free", bytesize.Format(c.Free), "min-free", bytesize.Format(c.MinFree))
		} else if was && !full {
			n.o.Log.Info("the disk has room again", "dir", n.o.Dir)
		}
		if full && time.Since(tried) > retryInterval && n.Term() != 0 {
			n.stepDown()
			tried = time.Now()
		}
	}
}

// memberCapacity is the limits and free disk space that one member has reported.
type memberCapacity struct {
	peer.Capacity
	addr  string
	asked time.Time
}

// capacities holds, on the leader, the latest capacity that each follower has reported.
type capacities struct {
	sync.Mutex
	byAddr map[string]memberCapacity
}

func (n *Node) watchCapacity(ctx context.Context) {
	for ctxtime.Sleep(ctx, capacityInterval) {
		n.surveyCapacity(ctx, surveyTimeout)
	}
}

// surveyCapacity asks the followers for their capacity and records the answers. It skips
// unreachable followers, so that they do not delay submits.
func (n *Node) surveyCapacity(ctx context.Context, timeout time.Duration) {
	var addrs []string
	for _, f := range n.Followers() {
		if f.Reachable {
			addrs = append(addrs, f.Addr)
		}
	}
	c, asked := &n.capacities, time.Now()
	answers, _ := n.client().Survey(ctx, addrs, timeout)
	c.Lock()
	defer c.Unlock()
	if c.byAddr == nil {
		c.byAddr = map[string]memberCapacity{}
	}
	for addr, a := range answers {
		if a.Capacity != nil && !asked.Before(c.byAddr[addr].asked) {
			c.byAddr[addr] = memberCapacity{*a.Capacity, addr, asked}
		}
	}
}

// memberCapacities returns this node's capacity, then those of the followers that answered lately.
func (n *Node) memberCapacities() []memberCapacity {
	c, all := &n.capacities, []memberCapacity{{Capacity: n.capacity(), addr: n.o.Addr}}
	c.Lock()
	defer c.Unlock()
	maps.DeleteFunc(c.byAddr, func(_ string, m memberCapacity) bool { return time.Since(m.asked) > capacityTTL })
	for _, m := range c.byAddr {
		all = append(all, m)
	}
	return all
}
