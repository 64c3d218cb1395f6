package node

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

var seeds = flag.Uint64("node.seeds", 2, "random fault schedules")

// Virtual time lets faults land between the steps of an election or a replacement.
func TestClusterRecoversFromRandomFaultsWithoutLoss(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { randomFaults(startThree(t), rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func randomFaults(c *cluster, rnd *rand.Rand) {
	defer time.AfterFunc(5*time.Minute, func() { panic("no progress:\n" + c.log()) }).Stop()
	var acked []string
	wiped := "" // the node that is recovering from a wipe; at most one at a time
	for step := range 80 {
		if n := c.node(wiped); n != nil && n.Ready() == nil {
			wiped = ""
		}
		switch addr, kind := c.peers[rnd.IntN(3)], rnd.IntN(9); {
		case c.node(addr) == nil:
			c.start(addr)
		case kind == 0:
			c.kill(addr)
		case kind == 1:
			require.NoError(c.t, c.node(addr).Close())
			c.kill(addr)
		case kind == 2 && (wiped == "" || wiped == addr):
			wiped = addr
			c.wipe(addr)
			c.start(addr)
		case kind == 4 && c.node(addr).Joined():
			r := c.node(addr).raft.Load()
			config := r.ReloadableConfig()
			config.TrailingLogs = rnd.Uint64N(3)
			require.NoError(c.t, r.ReloadConfig(config))
			_ = r.Snapshot().Error() // fails if there are no new entries since the last snapshot
		default:
			c.sever(addr, c.peers[rnd.IntN(3)], kind == 3)
		}
		time.Sleep(time.Duration(rnd.IntN(1<<rnd.IntN(13))) * time.Millisecond)
		for _, addr := range c.peers {
			if n, id := c.node(addr), fmt.Sprint(addr, step); n != nil {
				if _, err := n.Apply(n.Term(), wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: []byte(id)}}.Append(nil)).Wait(); err == nil {
					acked = append(acked, id)
				}
				require.True(c.t, n.Healthy(), addr)
			}
		}
	}
	for _, from := range c.peers {
		for _, to := range c.peers {
			c.sever(from, to, false)
		}
		if c.node(from) == nil {
			c.start(from)
		}
	}
	time.Sleep(3 * time.Second)
	c.ready(c.peers...)
	c.until(func() bool {
		states := map[string]bool{}
		for _, addr := range c.peers {
			var b strings.Builder
			c.node(addr).View(func(s *queue.State) { _ = s.Snapshot().Write(&b) })
			states[b.String()] = true
		}
		return len(states) == 1
	})
	for _, id := range acked {
		require.NotNil(c.t, c.job(id), id)
		require.Equal(c.t, id, string(c.job(id).Payload))
	}
}
