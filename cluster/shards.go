package cluster

import (
	"errors"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Shards distributes keys over independent servers by rendezvous hashing: each server name is
// hashed with the key, and the highest result wins. C is the client type. All processes that use
// the same names choose the same server, and adding or removing a name moves only that server's
// share of the keys. Shards is immutable and safe for concurrent use.
type Shards[C any] struct {
	// seeds[i] is the hash of the name of clients[i]'s server. It is mixed with a key's hash to
	// score that server for the key; the highest score gets the key. Both are in name order.
	seeds   []uint64
	clients []C
}

// NewShards returns a Shards for servers, which maps each server's name to its client. The name
// determines which keys the server gets, so do not use an address that may change.
func NewShards[C any](servers map[string]C) (*Shards[C], error) {
	if len(servers) == 0 {
		return nil, errors.New("cluster: Shards needs at least one server")
	}
	s := new(Shards[C])
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		s.seeds = append(s.seeds, xxhash.Sum64String(name))
		s.clients = append(s.clients, servers[name])
	}
	return s, nil
}

// For returns the client of the server that owns key. It does not allocate.
func (s *Shards[C]) For(key []byte) C {
	hash := xxhash.Sum64(key)
	best, maxWeight := 0, uint64(0)
	for i, seed := range s.seeds {
		if w := mix(hash ^ seed); w > maxWeight {
			best, maxWeight = i, w
		}
	}
	return s.clients[best]
}

// All returns the clients of all servers, sorted by server name.
func (s *Shards[C]) All() []C { return slices.Clone(s.clients) }

// mix scrambles x so that every input bit affects every output bit. It is the finalizer of
// SplitMix64 (Steele, Lea, Flood 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
