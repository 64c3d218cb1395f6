package main

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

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
