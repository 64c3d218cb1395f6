package main

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestASocketLingersWhileItsClientSends(t *testing.T) {
	const quiet, longest = 100 * time.Millisecond, 10 * time.Second
	for name, tc := range map[string]struct{ sends, lingers time.Duration }{
		"silent":  {0, quiet},
		"briefly": {time.Second, time.Second + quiet},
		"forever": {time.Minute, longest + quiet},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &proxy{dialer: new(vconn.Dialer)}
				defer p.dialer.Close()
				client, socket := net.Pipe()
				conn := p.dialer.DialFor(vconn.Peer{})
				require.NoError(t, conn.Close()) // no reply will follow
				began := time.Now()
				p.all.Go(func() { p.serveClient(socket, conn) })

				for time.Since(began) < tc.sends {
					time.Sleep(time.Millisecond)
					if _, err := io.WriteString(client, "PING\r\n"); err != nil {
						break
					}
				}

				p.all.Wait()
				require.InDelta(t, tc.lingers, time.Since(began), float64(2*time.Millisecond))
			})
		})
	}
}

// Nobody would receive the element that such a command pops.
func TestAPopIsWithdrawnIfItsClientLeavesInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		s := scripted.New(scripted.Options{})
		defer s.Close()
		s.RefuseConns(true)
		s.Serve(l)
		p := &proxy{dialer: &vconn.Dialer{Options: redis.Options{Addr: "server:1", DialFunc: network.Dial}}}
		defer p.dialer.Close()
		send := func(request string) net.Conn {
			client, socket := net.Pipe()
			p.all.Go(func() { p.serveClient(socket, p.dialer.DialFor(vconn.Peer{})) })
			_, err := io.WriteString(client, request)
			require.NoError(t, err)
			return client
		}

		stays, leaves := send("LPOP kept\r\n"), send("LPOP withdrawn\r\n")
		time.Sleep(time.Second)
		require.NoError(t, leaves.Close())
		time.Sleep(time.Second)
		s.RefuseConns(false)
		time.Sleep(time.Minute)
		require.NoError(t, stays.Close())
		p.all.Wait()

		require.Equal(t, 1, s.Executions("kept"))
		require.Zero(t, s.Executions("withdrawn"))
	})
}
