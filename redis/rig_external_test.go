package redis_test

import (
	"cmp"
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis"
)

func openClient(t *testing.T, open func(redis.Options) (*redis.Client, error), o redis.Options) *redis.Client {
	c, err := open(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// endpoint is an address whose first connections may lead to a replica. It needs a synctest bubble.
type endpoint struct {
	*scripted.Server
	replicas                atomic.Int32 // connections with a lower index lead to a replica
	noHello, noRole, noPong atomic.Bool
	delay                   atomic.Int64            // nanoseconds before each reply
	wrap                    func(net.Conn) net.Conn // optional; set it before the first dial
	publishTakes            time.Duration           // likewise
	replicaRole             string                  // likewise; the default is "replica"
	lastHello               sync.Map                // by connection index
	polls, pings, heard     atomic.Int32            // heard counts the messages that reached the primary
}

func newEndpoint(t *testing.T, o redis.Options) (*endpoint, *redis.Client) {
	e := new(endpoint)
	e.Server = scripted.New(scripted.Options{Handshake: map[string]string{"CLIENT": "+OK\r\n"}, Transactions: true, Script: e.answer})
	t.Cleanup(func() { _ = e.Close() })
	o.Addr = "primary:1"
	o.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := memnet.Pipe(memnet.Options{})
		e.ServeConn(server)
		if e.wrap != nil {
			return e.wrap(client), nil
		}
		return client, nil
	}
	return e, openClient(t, redis.New, o)
}

func (e *endpoint) answer(c *scripted.ServerConn, r scripted.Request) scripted.Action {
	time.Sleep(time.Duration(e.delay.Load()))
	role := "master"
	if c.Index() < int(e.replicas.Load()) {
		role = cmp.Or(e.replicaRole, "replica")
	}
	switch r.Verb() {
	case "HELLO":
		if _, greeted := e.lastHello.Swap(c.Index(), strings.Join(r.Args, " ")); greeted || len(r.Args) == 1 {
			e.polls.Add(1)
		}
		if e.noHello.Load() {
			return scripted.Refuse("ERR unknown command 'HELLO'")
		}
		if e.noRole.Load() {
			role = ""
		}
		return scripted.Reply("%2\r\n+server\r\n+redis\r\n+role\r\n+" + role + "\r\n")
	case "PUBLISH", "SPUBLISH":
		if role == "master" {
			e.heard.Add(1)
		}
		return scripted.Action{Reply: []byte(":0\r\n"), Delay: e.publishTakes}
	case "SUBSCRIBE":
		return scripted.Action{Reply: scripted.PushFrame("subscribe", r.Token(), "1")}
	case "PING":
		e.pings.Add(1)
		if e.noPong.Load() && c.Index() == 0 {
			return scripted.Mute()
		}
		return scripted.Reply("+PONG\r\n")
	}
	return scripted.Action{}
}

func eachSecond(seconds int, f func()) {
	for range seconds {
		f()
		time.Sleep(time.Second)
	}
	synctest.Wait()
}
