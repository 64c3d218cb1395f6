package pubsub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const expired = "__keyevent@0__:expired"

// In these tests, connection 0 of the first node belongs to the caller's Subscription, and
// connection 1 to the internal subscription that receives that node's keyspace notifications.

func TestNotificationsUseEveryShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, nil), newNode(t, nil)
		host, _ := newCluster(a, b)
		s := subscribe(t, host, "")
		require.NoError(t, s.ask(time.Hour, "subscribe", "", "news", expired))
		a.push("message", expired, "1")
		b.push("message", expired, "2")
		require.NoError(t, s.ask(time.Hour, "unsubscribe", "", expired))
		want := []string{"SUBSCRIBE " + expired, "UNSUBSCRIBE " + expired}
		require.Equal(t, []string{"SUBSCRIBE news"}, a.requests(0))
		require.Equal(t, want, a.requests(1))
		require.Equal(t, want, b.requests(0))

		time.Sleep(time.Second)
		require.Zero(t, b.server.OpenConns(), "a feed ends with its last topic")
		require.Equal(t, []string{expired + " 1", expired + " 2"}, s.received())
	})
}

func TestWidePatternYieldsNoDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		host, _ := newCluster(n)
		s := subscribe(t, host, "")
		require.NoError(t, s.ask(time.Hour, "subscribe", "p", "*"))
		for conn := range 2 {
			require.Equal(t, []string{"PSUBSCRIBE *"}, n.requests(conn))
			n.server.Conn(conn).Push(n.frame("pmessage", "*", "news", "m"))
			n.server.Conn(conn).Push(n.frame("pmessage", "*", expired, "k"))
		}
		require.ElementsMatch(t, []string{"* news m", "* " + expired + " k"}, s.received())
	})
}

func TestRefusalByOneShardIsUndoneOnAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusal := scripted.Action{Delay: time.Millisecond, Refuse: "NOPERM no access"}
		a, b := newNode(t, nil), newNode(t, on(0, "SUBSCRIBE "+expired, refusal))
		host, _ := newCluster(a, b)
		s := subscribe(t, host, "")
		requireCode(t, "NOPERM", s.ask(time.Hour, "subscribe", "", "news", expired))
		require.Equal(t, []string{"SUBSCRIBE news", "UNSUBSCRIBE news"}, a.requests(0))
		require.Equal(t, []string{"SUBSCRIBE " + expired, "UNSUBSCRIBE " + expired}, a.requests(1))
	})
}

func TestNotificationsNeedATopology(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, c := newCluster(newNode(t, nil))
		c.reloadErr = errDown
		require.ErrorIs(t, subscribe(t, host, "").ask(time.Hour, "subscribe", "", expired), errDown)
	})
}

func TestAddedShardReportsGapSinceStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, nil), newNode(t, nil)
		host, c := newCluster(a)
		start, s := time.Now(), subscribe(t, host, "", expired)
		time.Sleep(time.Second)
		c.set(a, b)
		time.Sleep(time.Second)
		require.Equal(t, []string{"SUBSCRIBE " + expired}, b.requests(0))
		require.Equal(t, Missed{From: start, To: b.server.Requests(0)[0].At, Cause: errShardJoined}, s.gap(t))
	})
}

func TestRemovedShardReportsGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, nil), newNode(t, nil)
		host, c := newCluster(a, b)
		s := subscribe(t, host, "", expired)
		c.set(a)
		time.Sleep(time.Second)
		require.ErrorIs(t, s.gap(t).Cause, errShardLeft)
		require.Zero(t, b.server.OpenConns())
		require.NoError(t, s.Err())
	})
}

func TestShardOutageIsReportedWhileItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, nil), newNode(t, nil)
		host, _ := newCluster(a, b)
		s := subscribe(t, host, "", expired)
		b.stop()
		time.Sleep(maxOutage - 1)
		require.Empty(t, s.received())
		time.Sleep(reconnected)
		require.ErrorIs(t, s.gap(t).Cause, fdengine.ErrUnavailable)
		require.ErrorIs(t, s.gap(t).Cause, errDown)
	})
}

func TestDeniedFeedEndsTheSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, nil), newNode(t, on(1, "SUBSCRIBE "+expired, scripted.Refuse("NOPERM no access")))
		host, _ := newCluster(a, b)
		s := subscribe(t, host, "", expired)
		b.server.CloseConns()
		<-s.done
		requireCode(t, "NOPERM", s.Err())
	})
}
