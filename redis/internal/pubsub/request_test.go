package pubsub

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestRefusedSubscribeAddsNoNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "SUBSCRIBE denied", scripted.Refuse("NOPERM no access")))
		s := subscribe(t, &n.Host, "", "a")
		requireCode(t, "NOPERM", s.ask(time.Hour, "subscribe", "", "a", "b", "denied"))
		require.Equal(t, []string{"SUBSCRIBE a", "SUBSCRIBE b", "SUBSCRIBE denied", "UNSUBSCRIBE b"}, n.requests(0))
		n.server.CloseConns()
		time.Sleep(reconnected)
		require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
	})
}

func TestWrongConfirmationFailsTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "SUBSCRIBE b", scripted.Action{Reply: scripted.PushFrame("subscribe", "c", "2")}))
		s := subscribe(t, &n.Host, "", "a")
		require.ErrorIs(t, s.ask(time.Hour, "subscribe", "", "b"), errMixed)
		time.Sleep(reconnected)
		require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
	})
}

func TestCanceledSubscribeIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "PSUBSCRIBE slow", scripted.Delay(readTimeout/2)))
		s := subscribe(t, &n.Host, "")
		err := s.ask(time.Millisecond, "subscribe", "p", "slow")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
		require.NoError(t, s.ask(time.Hour, "ping", "", ""))
		require.Equal(t, []string{"PSUBSCRIBE slow", "PUNSUBSCRIBE slow", "PING"}, n.requests(0))
	})
}

func TestCanceledSubscribeKeepsSharedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "SUBSCRIBE slow", scripted.Delay(readTimeout/2)))
		s := subscribe(t, &n.Host, "")
		canceled := make(chan error, 1)
		go func() { canceled <- s.ask(time.Millisecond, "subscribe", "", "slow") }()
		synctest.Wait()
		require.NoError(t, s.ask(time.Hour, "subscribe", "", "slow"))
		require.ErrorIs(t, <-canceled, context.DeadlineExceeded)
		require.NoError(t, s.ask(time.Hour, "ping", "", ""))
		require.Equal(t, []string{"SUBSCRIBE slow", "PING"}, n.requests(0))
	})
}

func TestSubscribeInAnOutageIsNotSent(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{0: time.Minute, time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, nil)
			n.MaxOutage = limit
			s := subscribe(t, &n.Host, "", "a")
			n.stop()
			start := time.Now()
			err := s.ask(time.Minute, "subscribe", "", "b")
			require.Equal(t, want, time.Since(start))
			require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.ErrorIs(t, err, errDown)
			n.down.Store(false)
			time.Sleep(reconnected)
			require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
		})
	}
}

func TestSlowReplyIsNotCountedAsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, on(0, "SUBSCRIBE slow", scripted.Delay(readTimeout/2)))
		n.MaxOutage = readTimeout / 10
		require.NoError(t, subscribe(t, &n.Host, "").ask(time.Hour, "subscribe", "", "slow"))
	})
}

func TestUnsubscribeNeedsNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		s := subscribe(t, &n.Host, "", "a", "b")
		n.stop()
		require.NoError(t, s.ask(time.Millisecond, "unsubscribe", "", "b"))
		n.down.Store(false)
		time.Sleep(reconnected)
		require.Equal(t, []string{"SUBSCRIBE a"}, n.requests(1))
	})
}

func TestShardedChannelsNeedOneSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, nil)
		host, _ := newCluster(n)
		s := subscribe(t, host, "s")
		require.ErrorIs(t, s.ask(time.Hour, "subscribe", "s", "a", "b"), ErrChannelSlots)
		require.NoError(t, s.ask(time.Hour, "subscribe", "s", "a", "{a}2"))
		require.ErrorIs(t, s.ask(time.Hour, "subscribe", "s", "b"), ErrChannelSlots)
		require.Equal(t, []string{"SSUBSCRIBE a", "SSUBSCRIBE {a}2"}, n.requests(0))
	})
}
