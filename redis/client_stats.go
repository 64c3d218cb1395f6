package redis

import (
	"cmp"
	"maps"
	"reflect"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// stats adds up the statistics of all masters. Shards that have left keep contributing their
// counters, so that no sum falls.
func (r *router) stats() (sum Stats) {
	sum.Fire, sum.Handshake = r.fires.stats(), HandshakeStats(r.dial.Handshake.Peer.Stats())
	r.mu.Lock()
	sum.addCounters(r.mu.retired)
	open := maps.Clone(r.mu.open)
	r.mu.Unlock()
	for _, c := range r.shards.Load().nodes {
		if _, ok := open[c]; ok {
			add(reflect.ValueOf(&sum).Elem(), reflect.ValueOf(c.stats()))
			delete(open, c)
		}
	}
	for c := range open { // draining, or without slots
		sum.addCounters(c.stats())
	}
	sum.Producers = r.producers.stats()
	sum.Engine.State = cmp.Or(sum.Engine.State, "closed")
	return sum
}

// addCounters adds the counters of one to s, and none of its gauges.
func (s *Stats) addCounters(one Stats) {
	v := reflect.ValueOf(&one).Elem()
	clearGauges(v)
	add(reflect.ValueOf(s).Elem(), v)
}

// clearGauges zeroes everything but the counters, which are uint64 or maps of it.
func clearGauges(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			clearGauges(v.Field(i))
		}
	case reflect.Uint64, reflect.Map:
	default:
		v.SetZero()
	}
}

// add adds the numbers of a snapshot. Of an age the greater one counts, of texts all that differ.
func add(to, one reflect.Value) {
	switch to.Kind() {
	case reflect.Struct:
		for i := range to.NumField() {
			add(to.Field(i), one.Field(i))
		}
	case reflect.Map:
		if to.IsNil() {
			to.Set(reflect.MakeMap(to.Type()))
		}
		for k, n := range one.Seq2() {
			sum := reflect.New(to.Type().Elem()).Elem()
			if before := to.MapIndex(k); before.IsValid() {
				sum.Set(before)
			}
			add(sum, n)
			to.SetMapIndex(k, sum)
		}
	case reflect.Uint64:
		to.SetUint(to.Uint() + one.Uint())
	case reflect.Int:
		to.SetInt(to.Int() + one.Int())
	case reflect.Int64:
		to.SetInt(max(to.Int(), one.Int()))
	case reflect.String:
		if text := to.String(); text == "" {
			to.Set(one)
		} else if !strings.Contains(text, one.String()) {
			to.SetString(text + ", " + one.String())
		}
	}
}

// Stats is a snapshot of a client.
type Stats struct {
	Engine fdengine.Stats // of the shared connection
	Pool   pool.Stats     // likewise
	Lent   pool.Stats     // of all others: of Blocking, Lend, Watch and Subscribe
	Cache  CacheStats     // of Cached

	Fire      FireStats
	Producers ProducerStats // the sum over the client's producers
	Replicas  ReplicaStats
	Handshake HandshakeStats // zero for the Masters of a cluster, which counts them together
}

// HandshakeStats describes connections that lack RESP3, a name or fencing, because the server or a
// proxy refuses HELLO or CLIENT, or because a failed connection has no address of its own, as on a
// Unix socket. Options.Engine.Logger reports which commands are missing.
type HandshakeStats struct {
	Downgraded int    // 1 if the last handshake was downgraded, else 0
	Downgrades uint64 // downgraded handshakes
}

func (n *node) stats() Stats {
	s := Stats{
		Engine: n.engine.Stats(), Pool: n.pool.Stats(), Lent: n.leases.Conns.Stats(), Cache: CacheStats(n.cache.Stats()),
		Fire: n.fires.stats(), Producers: n.producers.stats(), Replicas: n.replicas.stats(),
	}
	if n.owner == nil {
		s.Handshake = HandshakeStats(n.dial.Handshake.Peer.Stats())
	}
	return s
}
