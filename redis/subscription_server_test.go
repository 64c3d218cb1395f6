package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// eachSubscription runs f with a blocking subscription of the user "app" to a plain, a keyspace and
// a sharded channel, on one server and on a cluster. publish sends a message to that channel.
func eachSubscription(t *testing.T, f func(t *testing.T, s *testserver.Redis, sub *Subscription, publish func(string) int)) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // sharded channels need Redis 7.0
	for _, cluster := range []bool{false, true} {
		s := start(t, testserver.RedisOptions{Cluster: cluster})
		s.Text("ACL", "SETUSER", "app", "on", ">pw", "+@all", "~*", "&*")
		c, err := Open(bg, Options{Addr: s.Addr(), Username: "app", Password: "pw"})
		require.NoError(t, err)
		defer c.Close()
		for _, name := range []string{"plain", "__keyevent@0__:del", "sharded"} {
			t.Run(fmt.Sprint(name, "/cluster=", cluster), func(t *testing.T) {
				o, verb := SubscribeOptions{Channels: []string{name}, Buffer: 2, Block: true}, "PUBLISH"
				if name == "sharded" {
					o.ShardChannels = o.Channels
					o.Channels = nil
					verb = "SPUBLISH"
				}
				sub, err := c.SubscribeTo(bg, o)
				require.NoError(t, err)
				defer sub.Close()
				f(t, s, sub, func(text string) int { return s.Int(verb, name, text) })
			})
		}
	}
}

func TestReceiverChangesTopicsBehindAFullBuffer(t *testing.T) {
	eachSubscription(t, func(t *testing.T, s *testserver.Redis, sub *Subscription, publish func(string) int) {
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		defer cancel()
		require.NoError(t, sub.Unsubscribe(ctx), "without names it leaves nothing")
		sent := 0
		for _, change := range []func(context.Context) error{
			sub.Ping, func(ctx context.Context) error { return sub.PSubscribe(ctx, "*other") }, sub.UnsubscribeAll,
		} {
			for range 10 {
				require.Equal(t, 1, publish(fmt.Sprint(sent)))
				sent++
			}
			require.NoError(t, change(ctx))
		}
		require.Zero(t, publish("late"))
		require.Zero(t, s.Int("PUBSUB", "NUMPAT"))
		for i := range sent {
			require.Equal(t, fmt.Sprint(i), string(next(t, sub).Payload))
		}
	})
}

func TestSubscriptionSurvivesARecreatedUser(t *testing.T) {
	eachSubscription(t, func(t *testing.T, s *testserver.Redis, sub *Subscription, publish func(string) int) {
		s.Text("ACL", "LOG", "RESET")
		s.Text("ACL", "DELUSER", "app")
		require.Eventually(t, func() bool { return strings.Contains(s.Text("ACL", "LOG"), "reason auth") }, time.Minute, time.Millisecond)
		s.Text("ACL", "SETUSER", "app", "on", ">pw", "+@all", "~*", "&*")
		require.NotNil(t, next(t, sub).Missed)
		publish("back")
		require.Equal(t, "back", string(next(t, sub).Payload))
	})
}
