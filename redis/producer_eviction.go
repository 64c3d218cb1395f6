package redis

import (
	"time"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// evictionCheckEvery is how often a producer's batch asks whether the server may evict the queue. A
// failover, CONFIG SET or EXPIRE can change the answer while a lane lasts.
const evictionCheckEvery = 2 * time.Second

// evictionCheck returns what is asked by the request of d whose jobs follow the position start. Only the
// first part of a batch asks, so that a refusal covers all its jobs.
func (s *sender) evictionCheck(d *delivery, start uint64, now time.Time) lane.Eviction {
	recent := d.batch != nil && s.checkedRecently(now)
	switch skip := s.options.AllowEviction || recent || start != d.number-uint64(d.content.Jobs); {
	case skip && s.volatile.Load():
		return lane.SkipVolatile
	case skip:
		return lane.SkipEviction
	case s.markers:
		return lane.KeepsAll
	}
	return lane.KeepsQueue
}

// checkedRecently reports whether a recent request has found that the server keeps the queue. Another producer's
// counts too if the server evicts nothing, or else a client with many producers would ask in most of its batches.
func (s *sender) checkedRecently(now time.Time) bool {
	isRecent := func(at *time.Time) bool { return at != nil && now.Sub(*at) < evictionCheckEvery }
	return isRecent(s.evictionChecked.Load()) || !s.volatile.Load() && isRecent(s.client.backend.primaryOf(s.key).keptAll.Load())
}

// noteEvictionCheck records that c has found the queue safe. That says nothing of other queues after the fast form,
// whose reply lacks the policy. Nor does it behind a proxy or after a redirect, where another server may have replied.
func (s *sender) noteEvictionCheck(c *batchCmd, volatile bool) {
	sent := c.sent
	s.volatile.Store(volatile)
	s.evictionChecked.Store(&sent)

	primary := s.client.backend.primaryOf(s.key)
	oneServer := (primary.owner == nil || c.shard == primary) && s.client.dial.Handshake.Peer.Direct()
	if oneServer && !volatile && !c.Fast {
		primary.keptAll.Store(&sent)
	}
}

// evictionRefusal returns the error for a script's reply that refuses an evictable queue, or else nil.
func (s *sender) evictionRefusal(reply string) error {
	volatile := reply == lane.EvictsVolatile
	if reply != lane.EvictsAny && !volatile {
		return nil
	}
	return &lanetrace.Evictable{Volatile: volatile, Markers: volatile && s.markers, Option: lanetrace.AllowInGo}
}
