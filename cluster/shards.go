package cluster

import (
	"errors"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Shards spreads keys over independent servers, each with its client C, by rendezvous hashing: every
// name is weighed against the key, and the heaviest wins. So every process that uses the same names
// finds the same server, and a name that is added or taken away moves only its own share of the
// keys. It never changes, and is safe for concurrent use.
type Shards[C any] struct {
	seeds   []uint64 // hashes of the names, in their order
	clients []C
}

// NewShards takes the client of each server by its name. The name decides which keys it gets: an
// address that may change is a bad one.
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

// For returns the client of the server that has key. It allocates nothing.
func (s *Shards[C]) For(key []byte) C {
	hash := xxhash.Sum64(key)
	best, most := 0, uint64(0)
	for i, seed := range s.seeds {
		if w := mix(hash ^ seed); w > most {
			best, most = i, w
		}
	}
	return s.clients[best]
}

// All returns the clients of all servers, in the order of their names.
func (s *Shards[C]) All() []C { return slices.Clone(s.clients) }

// mix spreads every bit of x over all others: the finalizer of SplitMix64 (Steele, Lea, Flood 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
