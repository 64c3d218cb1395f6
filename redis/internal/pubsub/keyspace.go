package pubsub

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/keyspace"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

var (
	errShardJoined = errors.New("redis: a shard joined the cluster")
	errShardLeft   = errors.New("redis: a shard left the cluster")
)

// keyspaceFeeds collects the keyspace notifications of a cluster for one Subscription, the parent.
// Each shard has a feed: an internal Subscription on that shard's client, which delivers to the
// parent's sink. Feeds deliver only notifications and the parent only other messages, so a pattern
// that matches both yields no duplicates. Lock order: keyspaceFeeds.mu, then Subscription.mu.
type keyspaceFeeds struct {
	parent *Subscription
	// running counts the per-shard goroutines. It is incremented only under mu, before the parent
	// Subscription's ctx is done.
	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		topics map[topic]*int // number of completed or pending subscribe calls for each topic
		feeds  map[*Host]*Subscription
		since  time.Time // time of the first subscription; zero: none yet
	}
}

func newKeyspaceFeeds(parent *Subscription) *keyspaceFeeds {
	k := &keyspaceFeeds{parent: parent}
	k.mu.topics, k.mu.feeds = map[topic]*int{}, map[*Host]*Subscription{}
	return k
}

// splitKeyspace splits names into those to subscribe to on every master (local) and those for which
// any one master is enough (broadcast). A pattern can be in both.
func splitKeyspace(form string, names []string) (local, broadcast []string) {
	if form == "s" {
		return nil, names
	}
	for _, name := range names {
		if keyspace.Is(name) || form == "p" && keyspace.MayMatch(name) {
			local = append(local, name)
		}
		if !keyspace.Is(name) {
			broadcast = append(broadcast, name)
		}
	}
	return local, broadcast
}

// ask subscribes or unsubscribes on the parent Subscription and on its per-shard subscriptions. A
// failed subscribe is undone on all of them.
func (k *keyspaceFeeds) ask(ctx context.Context, verb, form string, local, broadcast []string) error {
	s := k.parent
	if verb == "subscribe" {
		if err := k.loadTopology(ctx); err != nil {
			return err
		}
	}
	k.mu.Lock()
	k.reconcileLocked(verb == "subscribe")
	counts := make([]*int, len(local))
	for i, name := range local {
		if t := (topic{form, name}); verb == "subscribe" {
			counts[i] = cmp.Or(k.mu.topics[t], new(int))
			*counts[i]++
			k.mu.topics[t] = counts[i]
		} else {
			delete(k.mu.topics, t)
		}
	}
	own := s.enqueue(verb, form, broadcast)
	pending := map[*Subscription][]*request{}
	for _, feed := range k.mu.feeds {
		pending[feed] = feed.enqueue(verb, form, local)
	}
	k.mu.Unlock()

	err := s.await(ctx, own)
	for feed, requests := range pending {
		if err == nil {
			err = feed.await(ctx, requests)
			if feed.ctx.Err() != nil {
				err = s.closed() // it is no error if only this shard's subscription was closed
			}
		}
	}
	if err == nil {
		return nil
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	s.withdraw(own)
	for i, count := range counts {
		if t := (topic{form, local[i]}); count != nil && k.mu.topics[t] == count {
			*count--
			if *count == 0 {
				delete(k.mu.topics, t)
				for _, feed := range k.mu.feeds {
					feed.enqueue("unsubscribe", form, local[i:i+1])
				}
			}
		}
	}
	return err
}

// loadTopology refreshes the slot map before the first per-shard subscriptions start. After that,
// their connection monitors keep it current.
func (k *keyspaceFeeds) loadTopology(ctx context.Context) error {
	k.mu.Lock()
	started := len(k.mu.feeds) > 0
	k.mu.Unlock()
	if started {
		return nil
	}
	// Find all shards now, because one that is found later is reported as a gap in the messages.
	return k.parent.host.Cluster.Reload(ctx)
}

// reconcileLocked starts and stops per-shard subscriptions (feeds) so that each shard has one.
// Without topics it keeps none, unless adding is set because topics are about to be added.
func (k *keyspaceFeeds) reconcileLocked(adding bool) {
	if k.parent.ctx.Err() != nil {
		return
	}
	var masters []*Host
	if adding || len(k.mu.topics) > 0 {
		masters = k.parent.host.Cluster.Hosts()
	}
	if adding && k.mu.since.IsZero() {
		k.mu.since = time.Now()
		k.running.Go(k.followShards)
	}
	for master, feed := range k.mu.feeds {
		if !slices.Contains(masters, master) {
			feed.cancel()
			delete(k.mu.feeds, master)
		}
	}
	for _, master := range masters {
		if k.mu.feeds[master] == nil {
			k.startLocked(master)
		}
	}
}

func (k *keyspaceFeeds) followShards() {
	tick := time.NewTicker(lease.SweepEvery)
	defer tick.Stop()
	for {
		select {
		case <-k.parent.ctx.Done():
			return
		case <-tick.C:
		}
		k.mu.Lock()
		k.reconcileLocked(false)
		k.mu.Unlock()
	}
}

// startLocked starts the keyspace subscription of one shard, which subscribes to the current topics
// as it would after a reconnect. A new shard serves imported keys before it appears in the slot
// map, so its notifications may have been missed for an unknown time. The reported gap therefore
// starts at the time of the first subscription.
func (k *keyspaceFeeds) startLocked(master *Host) {
	feed := New(k.parent.ctx, master, k.parent.sink)
	feed.Blocks = k.parent.Blocks
	for t := range k.mu.topics {
		feed.requestLocked("subscribe", t).answer(nil)
	}
	feed.mu.queue = nil
	k.mu.feeds[master] = feed
	s := &subscriber{Subscription: feed, feed: true, gap: Missed{From: k.mu.since, Cause: errShardJoined}}
	s.established = len(k.mu.topics) > 0 || k.parent.subscribed()
	k.running.Go(func() {
		defer close(feed.done)
		if err := s.reconnect(); err != nil {
			feed.sink.End(err)
			k.parent.cancel()
		} else if k.parent.ctx.Err() == nil && s.subscribed() {
			feed.sink.Miss(Missed{From: s.gap.From, To: time.Now(), Cause: errShardLeft})
		}
	})
}

// wait returns when all per-shard subscriptions have stopped. The parent Subscription's ctx must be
// done.
func (k *keyspaceFeeds) wait() {
	k.mu.Lock()
	clear(k.mu.feeds)
	k.mu.Unlock()
	k.running.Wait()
}
