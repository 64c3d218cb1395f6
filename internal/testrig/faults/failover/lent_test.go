package failover

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

// tag is a hash tag for a slot that the scenario migrates. Keys and sharded channels use it as a
// prefix.
var tag = "{" + keyIn(0, true) + "}"

// listener is a subscriber that checks that the published numbers arrive in sequence. It skips the
// check for the first message after a Missed notice of possible loss, and for one second after that
// notice, because servers that change their roles forward messages to each other out of order.
type listener struct {
	*redis.Subscription
	last, gapsReported atomic.Int64
	wrong              error
}

func (l *listener) run() {
	gap, afterMissed := time.Now(), true // the first message may have any number
	for {
		m, err := l.Receive(context.Background())
		if err != nil {
			return
		}
		if m.Missed != nil {
			l.gapsReported.Add(1)
			gap, afterMissed = time.Now(), true
			continue
		}
		n, _ := strconv.ParseInt(string(m.Payload), 10, 64)
		last := l.last.Swap(n)
		if n != last+1 && n != last && !afterMissed && time.Since(gap) > time.Second && l.wrong == nil {
			l.wrong = fmt.Errorf("%s: %d came after %d without a Missed", m.Channel, n, last)
		}
		afterMissed = false
	}
}

// lent keeps a BLPOP, a Watch, a Subscribe and an SSubscribe active during a planned failover, a
// slot migration and a crash of their master.
func (r *rig) lent() {
	c := r.cluster()
	r.keep(r.nodes())
	r.startOperations()
	client, ctx := r.clients[0], r.Context()
	subscribe := func(s *redis.Subscription, err error) *listener {
		require.NoError(r, err)
		l := &listener{Subscription: s}
		r.all.Go(l.run)
		return l
	}
	all := subscribe(client.Subscribe(ctx, "all"))
	shard := subscribe(client.SSubscribe(ctx, tag+"shard"))

	var published, watched, refused atomic.Int64
	r.load.stop = make(chan struct{})
	r.all.Go(func() {
		for n := 1; r.running(); n++ {
			publish(ctx, client, redis.Publish("all", n))
			publish(ctx, client, redis.Build("SPUBLISH").Arg(tag+"shard").ArgInt(int64(n)))
			published.Store(int64(n))
		}
	})
	r.all.Go(func() {
		for r.running() {
			if err := increment(ctx, client, tag+"n"); err == nil {
				watched.Add(1)
			} else if !errors.Is(err, redis.ErrTxAborted) {
				refused.Add(1)
			}
		}
	})

	for i, fault := range []func(){
		func() { c.Failover(0) },
		func() { c.MoveSlots(0, 999, c.Master(0), c.Nodes[1]) },
		func() { c.Nodes[1].Kill9(); c.AwaitMaster(0, c.Nodes[1]) },
	} {
		c.AwaitHealthy()
		r.keep(r.nodes())
		r.wrong(r.operations.recovered())
		popped := make(chan error, 1)
		if i < 2 { // no BLPOP during the crash: it is not retried, so its outcome would be unknown
			go func() {
				cmd := redis.Build("BLPOP").Arg(tag + "list").ArgInt(0)
				err := client.Blocking(ctx, cmd)
				if got, _ := cmd.Strings(); err == nil && (len(got) != 2 || got[1] != strconv.Itoa(i)) {
					err = fmt.Errorf("BLPOP answered %q", got)
				}
				popped <- err
			}()
			master := c.Master(0)
			require.Eventually(r, func() bool { return blocked(master.Text("CLIENT", "LIST")) }, 10*time.Second, time.Millisecond)
		}
		r.fault(fault)
		if i < 2 {
			r.wrong(client.Do(ctx, redis.RPush(tag+"list", i)))
			r.wrong(<-popped)
		}
		mark, before := published.Load(), watched.Load()
		require.Eventually(r, func() bool {
			return all.last.Load() > mark && shard.last.Load() > mark && watched.Load() > before
		}, 20*time.Second, time.Millisecond, "fault %d", i)
		r.addSummary("%d:back_ms=%d", i, (time.Since(r.at) - r.elected).Milliseconds())
	}
	close(r.load.stop)
	r.addSummary("published=%d watched=%d watch_refused=%d gaps_told=%d,%d", published.Load(), watched.Load(), refused.Load(), all.gapsReported.Load(), shard.gapsReported.Load())
	r.wrong(errors.Join(all.Close(), shard.Close()))
	r.all.Wait()
	r.wrong(errors.Join(all.wrong, shard.wrong))
	r.verify()
}

func increment(ctx context.Context, c *redis.Client, key string) error {
	return c.Watch(ctx, func(tx *redis.Conn) error {
		n, err := redis.Ask(ctx, tx, redis.Get(key), (*redis.Cmd).Int64)
		if err != nil && err != redis.Nil {
			return err
		}
		return tx.Do(ctx, redis.NewTx(redis.Set(key, n+1)))
	}, key)
}

var blocked = regexp.MustCompile(` flags=b .* cmd=blpop `).MatchString

// publish resends cmd until it succeeds or ctx is done.
func publish(ctx context.Context, c *redis.Client, cmd *redis.Cmd) {
	for c.Do(ctx, cmd) != nil && ctx.Err() == nil { //nolint:revive // the same one again
	}
}
