package node

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/bytesize"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
)

const (
	capacityInterval = time.Second
	capacityTimeout  = 500 * time.Millisecond
	capacityTTL      = 5 * time.Second // after which a silent member no longer limits the cluster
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
	return peer.Capacity{MaxJobs: l.MaxJobs, MaxRecords: l.MaxRecords, MaxBytes: l.MaxBytes, MinFree: l.MinFree, Free: free}
}

// watchDisk reports low disk space, and hands leadership to a node that has room.
func (n *Node) watchDisk() {
	var tried time.Time
	for pause(n.ctx, tickInterval) {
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

// memberCapacity is a member's answer to a survey.
type memberCapacity struct {
	peer.Capacity
	addr  string
	asked time.Time
}

// capacities holds the followers' latest answers on the leader.
type capacities struct {
	sync.Mutex
	byAddr map[string]memberCapacity
}

func (n *Node) watchCapacity(ctx context.Context) {
	for pause(ctx, capacityInterval) {
		n.surveyCapacity(ctx, surveyTimeout)
	}
}

// surveyCapacity skips unreachable followers, so that they delay no submit.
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
