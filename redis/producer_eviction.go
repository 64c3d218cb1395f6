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
	last := s.evictionChecked.Load()
	recent := d.batch != nil && last != nil && now.Sub(*last) < evictionCheckEvery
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

// evictionRefusal returns the error for a script's reply that refuses an evictable queue, or else nil.
func (s *sender) evictionRefusal(reply string) error {
	volatile := reply == lane.EvictsVolatile
	if reply != lane.EvictsAny && !volatile {
		return nil
	}
	return &lanetrace.Evictable{Volatile: volatile, Markers: volatile && s.markers, Option: lanetrace.AllowInGo}
}
