package redis

import (
	"cmp"
	"maps"
	"reflect"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// stats adds up the statistics of all masters. The counters of removed shards stay in the sum, so
// that no counter decreases.
func (r *router) stats() (sum Stats) {
	sum.Fire, sum.Handshake = r.fires.stats(), HandshakeStats(r.dial.Handshake.Peer.Stats())
	sum.Consumers = r.consumers.stats()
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
	// The nodes left in open are draining or have no slots; add only their counters.
	for c := range open {
		sum.addCounters(c.stats())
	}
	sum.Producers = r.producers.stats()
	sum.Queues = r.queues.stats()
	sum.Engine.State = cmp.Or(sum.Engine.State, "closed")
	return sum
}

// addCounters adds the counters of another snapshot to s. It ignores the gauges.
func (s *Stats) addCounters(one Stats) {
	v := reflect.ValueOf(&one).Elem()
	clearGauges(v)
	add(reflect.ValueOf(s).Elem(), v)
}

// clearGauges zeroes all fields of v except the counters, which are uint64 values or maps of them.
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

// add merges its second argument, a snapshot, into the first, field by field. Counts are summed,
// durations take the maximum, and distinct strings are joined with commas.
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

// Stats is a snapshot of a client's counters and gauges.
type Stats struct {
	Engine fdengine.Stats // the engine of the shared connection
	Pool   pool.Stats     // the pool of the shared connection
	Lent   pool.Stats     // the pool of dedicated connections: Blocking, Lend, Watch, Subscribe
	Cache  CacheStats     // the client-side cache

	Fire      FireStats
	Producers ProducerStats // the sum over the client's producers
	Consumers ConsumerStats // the sum over the stream consumers that use the client directly
	// Queues has the share of each queue of a [QueueWorker] in Consumers, by its key "SET:{QUEUE}". The first 100
	// queues with a job have an entry each, and all later ones share the entry "other".
	Queues    map[string]ConsumerStats
	Replicas  ReplicaStats
	Handshake HandshakeStats // in a cluster, set for the whole client and zero for each of its Masters
}

// HandshakeStats describes connections that lack RESP3, a client name or fencing. Fencing kills a
// failed connection on the server, so that its commands cannot run late. These features are missing
// if the server or a proxy refuses HELLO or CLIENT. Fencing is also missing if the failed
// connection has no address of its own, as on a Unix socket. Options.Engine.Logger reports which
// commands are missing.
//
// With a single Addr, a server that disconnects at HELLO or CLIENT gets a minimal handshake, which
// has only the required commands. If it has answered CLIENT ID before, that takes four such
// disconnects in a row over at least 3 s. Once the full handshake works again, the client replaces
// the shared connection and stops reusing the dedicated ones.
type HandshakeStats struct {
	Downgraded int    // 1 if the last handshake lacked RESP3, a client name or fencing, else 0
	Downgrades uint64 // total number of such handshakes
}

func (n *node) stats() Stats {
	s := Stats{
		Engine: n.engine.Stats(), Pool: n.pool.Stats(), Lent: n.leases.Stats(), Cache: CacheStats(n.cache.Stats()),
		Fire: n.fires.stats(), Producers: n.producers.stats(), Replicas: n.replicas.stats(),
		Consumers: n.consumers.stats(), Queues: n.queues.stats(),
	}
	if n.owner == nil {
		s.Handshake = HandshakeStats(n.dial.Handshake.Peer.Stats())
	}
	return s
}
