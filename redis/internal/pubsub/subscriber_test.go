package pubsub

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

func TestMessagesReachTheSinkInOrder(t *testing.T) {
	for _, resp2 := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, nil)
			n.resp2 = resp2
			s := subscribe(t, &n.Host, "", "a")
			n.push("message", "a", "1")
			n.push("pmessage", "b*", "bc", "2")
			require.NoError(t, s.ask(time.Hour, "ping", "", ""))
			n.push("smessage", "c", "3")
			n.push("message", "a", "")
			require.Equal(t, []string{"a 1", "b* bc 2", "c 3", "a"}, s.received())
		})
	}
}

func TestOtherPushesGoToTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		var pushed []byte
		n.Pushed = func(frame []byte) { pushed = frame }
		s := subscribe(t, &n.Host, "", "a")
		n.push("invalidate", "k")
		require.Equal(t, n.frame("invalidate", "k"), pushed)
		require.Empty(t, s.received())
	})
}

func TestMessageWithoutPayloadIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "", "a")
		n.push("message", "a")
		require.Equal(t, Missed{Dropped: 1}, s.gap(t))
	})
}

// A gap lasts from the last answered request until all topics are confirmed again. It is reported
// before any later message.
func TestReconnectRestoresTopicsAndReportsGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 100 * time.Millisecond
		n := newNode(t, func(conn int, _ string) (a scripted.Action) {
			if conn > 0 {
				a.Delay, a.PushAfter = delay, scripted.PushFrame("message", "a", "new")
			}
			return a
		})
		s := subscribe(t, &n.Host, "", "a", "gone")
		require.NoError(t, s.ask(time.Hour, "subscribe", "p", "b*"))
		require.NoError(t, s.ask(time.Hour, "unsubscribe", "", "gone"))
		answered := time.Now()
		time.Sleep(time.Second)
		n.push("message", "a", "old")
		time.Sleep(time.Second)
		n.stop()
		time.Sleep(2 * maxOutage)
		n.down.Store(false)
		time.Sleep(reconnected)

		require.ElementsMatch(t, []string{"SUBSCRIBE a", "PSUBSCRIBE b*"}, n.requests(1))
		require.Equal(t, []string{"a old", "missed", "a new", "a new"}, s.received())
		require.Equal(t, Missed{From: answered, To: n.server.Requests(1)[0].At.Add(2 * delay), Cause: io.EOF}, s.gap(t))
	})
}

func TestNoGapWithoutTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "")
		n.server.CloseConns()
		time.Sleep(reconnected)
		require.NoError(t, s.ask(time.Hour, "subscribe", "", "a"))
		require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
		require.Empty(t, s.received())
	})
}

func TestDeniedRestoreEndsTheSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(1, "SUBSCRIBE a", scripted.Refuse("NOPERM no access")))
		s := subscribe(t, &n.Host, "", "a")
		n.server.CloseConns()
		<-s.done
		requireCode(t, "NOPERM", s.Err())
		require.ErrorContains(t, s.Err(), `channel "a"`)
		requireCode(t, "NOPERM", s.ask(time.Hour, "subscribe", "", "b"))
	})
}

func TestCancelClosesConnectionAndSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "", "a")
		s.cancel()
		<-s.done
		require.Equal(t, fdengine.ErrClosed, s.Err())
		require.True(t, n.client.Load().Closed())
	})
}

func TestUnsolicitedReplyReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "", "a")
		n.push("subscribe", "b", "2")
		time.Sleep(reconnected)
		require.ErrorIs(t, s.gap(t).Cause, errMixed)
	})
}

// The server announces a moved slot with an sunsubscribe, whether or not a request is waiting.
func TestMovedChannelIsSubscribedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "SSUBSCRIBE b", scripted.Action{Reply: scripted.PushFrame("sunsubscribe", "a", "0")}))
		s := subscribe(t, &n.Host, "s", "a")
		require.NoError(t, s.ask(time.Hour, "subscribe", "s", "b"))
		require.Equal(t, []string{"SSUBSCRIBE a", "SSUBSCRIBE b"}, n.requests(1))
		require.ErrorIs(t, s.gap(t).Cause, errChannelMoved)

		n.push("sunsubscribe", "a", "0")
		time.Sleep(reconnected)
		require.NoError(t, s.ask(time.Hour, "unsubscribe", "s", "a"))
		require.Equal(t, []string{"missed", "missed"}, s.received())
		require.Equal(t, 3, n.server.Conns())
	})
}

func TestShardedChannelFollowsRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newNode(t, on(0, "SSUBSCRIBE a", scripted.Refuse("MOVED 15495 next:1"))), newNode(t, nil)
		host, c := newCluster(old, next)
		c.learn = func(error) { c.set(next, old) }
		subscribe(t, host, "s", "a")
		require.Equal(t, []string{"SSUBSCRIBE a"}, next.requests(0))
	})
}

func TestPlainChannelUsesAnyLiveShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down, up := newNode(t, nil), newNode(t, nil)
		down.stop()
		host, _ := newCluster(down, up)
		subscribe(t, host, "", "a")
		require.Equal(t, []string{"SUBSCRIBE a"}, up.requests(0))
	})
}

func TestPlainChannelMovesOnAfterOneFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mute := newNode(t, func(int, string) scripted.Action { return scripted.Mute() })
		host, _ := newCluster(mute, newNode(t, nil))
		subscribe(t, host, "", "a")
		require.Equal(t, 1, mute.server.Conns())
	})
}

func TestPlainChannelAvoidsAStalledMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := newNode(t, nil)
		stalled.Down = func() bool { return true }
		host, _ := newCluster(stalled, newNode(t, nil))
		subscribe(t, host, "", "a")
		require.Zero(t, stalled.server.Conns())
	})
}

func TestGapNamesAFormerPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newNode(t, nil), newNode(t, nil)
		host, c := newCluster(old, next)
		s := subscribe(t, host, "", "a")
		c.set(next)
		old.empty.Store(true)
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, s.gap(t).Cause, lease.ErrMasterChanged)
		require.Equal(t, []string{"SUBSCRIBE a"}, next.requests(0))
	})
}

func TestIdleConnectionIsPinged(t *testing.T) {
	for every, want := range map[time.Duration][]string{pingEvery: {"SUBSCRIBE a", "PING", "PING"}, -1: {"SUBSCRIBE a"}} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, nil)
			n.PingEvery = every
			s := subscribe(t, &n.Host, "", "a")
			time.Sleep(2 * pingEvery)
			require.Equal(t, want, n.requests(0))
			require.Empty(t, s.received())
		})
	}
}

// At its output limit a server discards its backlog, so messages that keep arriving prove nothing. Only
// the reply to a PING does, which a steady flow of messages must not postpone.
func TestGapStartsAtTheLastAnsweredPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "", "a")
		for range 15 {
			time.Sleep(pingEvery / 10)
			n.push("message", "a", "old")
		}
		synctest.Wait()
		require.Equal(t, []string{"SUBSCRIBE a", "PING"}, n.requests(0))

		_ = n.server.Conn(0).NetConn().Close()
		time.Sleep(reconnected)
		require.Equal(t, n.server.Requests(0)[1].At, s.gap(t).From)
	})
}

func TestGapWithoutPingsStartsAtTheLastFrameUnlessTheSinkBlocks(t *testing.T) {
	for _, blocks := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n, sink := newNode(t, nil), new(recorder)
			n.PingEvery = 0
			s := running{New(t.Context(), &n.Host, sink), sink}
			s.Blocks = blocks
			go s.Run()
			t.Cleanup(func() { <-s.done })
			require.NoError(t, s.ask(time.Hour, "subscribe", "", "a"))
			from := time.Now()

			time.Sleep(time.Hour)
			n.push("message", "a", "old")
			if !blocks {
				from = time.Now()
			}
			synctest.Wait()
			require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(0))

			_ = n.server.Conn(0).NetConn().Close()
			time.Sleep(reconnected)
			require.Equal(t, from, s.gap(t).From)
		})
	}
}

// unansweredPing returns when the server has received the first keepalive PING. The test has
// readTimeout to write a reply to server.
func unansweredPing(t *testing.T) (n *node, server io.Writer) {
	n = newNode(t, on(0, "PING", scripted.Mute()))
	subscribe(t, &n.Host, "", "a")
	time.Sleep(pingEvery)
	synctest.Wait()
	return n, n.server.Conn(0).NetConn()
}

func TestUnansweredPingReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := unansweredPing(t)
		time.Sleep(readTimeout - 1)
		require.False(t, n.client.Load().Closed())
		time.Sleep(reconnected)
		require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
	})
}

func TestReadProgressExtendsReadTimeout(t *testing.T) {
	for piece, cut := range map[int]bool{16 << 10: false, 4 << 10: true} {
		synctest.Test(t, func(t *testing.T) {
			n, server := unansweredPing(t)
			client := n.client.Load()
			_, _ = fmt.Fprintf(server, ">3\r\n+message\r\n+a\r\n$%d\r\n", 10*piece)
			for range 10 {
				time.Sleep(700 * time.Millisecond)
				_, _ = fmt.Fprint(server, strings.Repeat("x", piece))
			}
			_, _ = fmt.Fprint(server, "\r\n+PONG\r\n")
			time.Sleep(10 * time.Second)
			require.Equal(t, cut, client.Closed())
		})
	}
}

func TestPongThatArrivedInPauseIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, server := unansweredPing(t)
		client := n.client.Load()
		client.Pause(5 * time.Second)
		_, _ = fmt.Fprint(server, "+PONG\r\n")
		time.Sleep(10 * time.Second)
		require.False(t, client.Closed())
	})
}
