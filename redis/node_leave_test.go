package redis

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// A client that knows all servers waits for a promotion, and one with a single address dials once.
func TestLeaveReplicaWaitsOnlyWithDiscovery(t *testing.T) {
	const promotion = 600 * time.Millisecond
	for name, test := range map[string]struct {
		options Options
		takes   time.Duration
	}{
		"Addr":  {Options{Addr: "old:1"}, 0},
		"Addrs": {Options{Addrs: []string{"old:1", "new:1"}}, 3 * roleCheckGap},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var network memnet.Network
				demoted := time.Now().Add(time.Second)
				serveScript(t, &network, "old:1", func(req scripted.Request) scripted.Action {
					return answerAs(time.Now().Before(demoted), req)
				})
				serveScript(t, &network, "new:1", func(req scripted.Request) scripted.Action {
					return answerAs(time.Since(demoted) >= promotion, req)
				})

				o := test.options
				o.DialFunc = network.Dial
				c := connect(t, o)
				require.NoError(t, c.Ping(bg))
				time.Sleep(time.Until(demoted))

				vconnhook.MasterOf(c).LeaveReplica(bg)
				require.Equal(t, test.takes, time.Since(demoted))
			})
		})
	}
}

// serveScript starts a server at addr that leaves all requests but CLIENT to answer.
func serveScript(t *testing.T, network *memnet.Network, addr string, answer func(scripted.Request) scripted.Action) {
	s := scripted.New(scripted.Options{
		Handshake: map[string]string{"CLIENT": "+OK\r\n"},
		Script:    func(_ *scripted.ServerConn, req scripted.Request) scripted.Action { return answer(req) },
	})
	l, err := network.Listen(addr)
	require.NoError(t, err)
	s.Serve(l)
	t.Cleanup(func() { _ = s.Close() })
}

// answerAs is the reply of a primary or of a replica.
func answerAs(primary bool, req scripted.Request) scripted.Action {
	role := "slave"
	if primary {
		role = "master"
	}

	switch req.Verb() {
	case "HELLO":
		return scripted.Reply("%2\r\n+server\r\n+redis\r\n+role\r\n+" + role + "\r\n")
	case "ROLE":
		return scripted.Reply("*1\r\n+" + role + "\r\n")
	case "PING":
		return scripted.Reply("+PONG\r\n")
	}
	return scripted.Action{}
}
