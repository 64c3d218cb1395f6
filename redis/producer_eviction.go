package redis

import (
	"time"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// evictionCheckEvery is how often a producer's batch asks whether the server may evict the queue. A
// failover, CONFIG SET or EXPIRE can change the answer while a lane lasts.
const evictionCheckEvery = 2 * time.Second

// checksEviction reports whether the request of d whose jobs follow the position start asks that. Only the
// first part of a batch does, so that a refusal covers all its jobs.
func (s *sender) checksEviction(d *delivery, start uint64, now time.Time) bool {
	if s.options.AllowEviction || start != d.number-uint64(d.content.Jobs) {
		return false
	}
	last := s.evictionChecked.Load()
	return d.batch == nil || last == nil || now.Sub(*last) >= evictionCheckEvery
}

// evictionRefusal returns the error for a script's reply that refuses an evictable queue, or else nil.
func evictionRefusal(reply string) error {
	if reply != lane.EvictsAny && reply != lane.EvictsVolatile {
		return nil
	}
	return &lanetrace.Evictable{Volatile: reply == lane.EvictsVolatile, Option: "set ProducerOptions.AllowEviction"}
}
