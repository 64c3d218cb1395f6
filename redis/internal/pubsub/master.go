package pubsub

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
)

var errOtherMaster = errors.New("redis: the subscription belongs on another master")

// master returns the primary to connect to. In a cluster a sharded channel determines it; other
// messages reach every node. failed is the master of the last attempt, or nil.
func (s *subscriber) master(failed *Host) *Host {
	c := s.host.Cluster
	if c == nil {
		return s.host
	}
	if master := cmp.Or(s.channelOwner(), s.next); master != nil {
		return master
	}
	masters := c.Hosts()
	inTurn := masters[(slices.Index(masters, failed)+1)%len(masters)]
	if failed != nil && s.failures > 1 { // try them all, since one that counts as down may be back
		return inTurn
	}
	s.mu.Lock()
	first := s.mu.first
	s.mu.Unlock()
	avoid := func(h *Host) bool { return h == failed || h.down() }
	// Prefer the master that gets the first channel's PUBLISH. That also spreads the subscriptions.
	if preferred := c.HostOf(first); !avoid(preferred) {
		return preferred
	}
	if others := slices.DeleteFunc(masters, avoid); len(others) > 0 {
		return others[int(cluster.Slot(first))%len(others)]
	}
	return inTurn
}

// A master is avoided for avoidFor once a dial has waited minSilence for it in vain.
const (
	minSilence = 100 * time.Millisecond
	avoidFor   = time.Minute
)

// noteDial records the result of a dial. Host.Down misses one whose caller gave up before DialTimeout.
func (h *Host) noteDial(ctx context.Context, began time.Time, err error) {
	if err == nil {
		h.silentAt.Store(nil)
	} else if ctx.Err() != nil && time.Since(began) >= minSilence {
		h.silentAt.Store(new(time.Now()))
	}
}

func (h *Host) down() bool {
	if at := h.silentAt.Load(); at != nil && time.Since(*at) < avoidFor {
		return true
	}
	return h.Down != nil && h.Down()
}

// channelOwner returns the cluster's master for the sharded channels, or nil if there are none.
func (s *subscriber) channelOwner() *Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.sharded == 0 {
		return nil
	}
	return s.host.Cluster.HostOf([]byte(s.mu.inSlot))
}

// mayLackSlots reports whether the first dial may have to load the slot map. Until then a cluster
// has one Host.
func (s *subscriber) mayLackSlots() bool {
	return s.host.Cluster != nil && !s.established && len(s.host.Cluster.Hosts()) == 1
}
