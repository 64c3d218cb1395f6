package pubsub

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

func TestJoiningAShardedChannelAllocatesLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, _ := newCluster(newNode(t, nil))
		s := subscribe(t, host, "s", numbered("{a}", 1000)...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.NoError(t, s.ask(time.Hour, "subscribe", "s", "{a}new"))
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20))

		require.NoError(t, s.ask(time.Hour, "unsubscribe", "s", s.Names("s")...))
		require.NoError(t, s.ask(time.Hour, "subscribe", "s", "another slot"))
	})
}

// Changes in an outage must neither scan the queue each time nor pile up in it.
func TestOutagePrunesTheQueueSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "")
		n.stop()
		const kept = 500
		s.enqueue("subscribe", "", numbered("kept", kept))
		scans := 0
		for _, name := range numbered("brief", 10*kept) {
			s.enqueue("subscribe", "", []string{name})
			require.NoError(t, s.ask(time.Second, "unsubscribe", "", name))
			queued := len(s.Subscription.mu.queue)
			require.LessOrEqual(t, queued, 2*kept)
			if queued == kept {
				scans++
			}
		}
		require.LessOrEqual(t, scans, 20)
		n.down.Store(false)
		time.Sleep(reconnected)
		require.Equal(t, numbered("SUBSCRIBE kept", kept), n.requests(1))
	})
}

func TestNameAboveTheWriteLimitIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		subscribe(t, &n.Host, "", "a", strings.Repeat("b", 300<<10), "c")
		require.Len(t, n.requests(0), 3)
	})
}
