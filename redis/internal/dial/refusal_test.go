package dial

import (
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

// If a server refuses every connection, each dial error quotes the refusal, and the server is not
// mistaken for a proxy.
func TestRefusalBeforeHangUpIsQuoted(t *testing.T) {
	for refusal, permanent := range map[string]bool{
		"DENIED Redis is running in protected mode": true,
		"ERR max number of clients reached":         false,
		"ERR your address is not on the list":       false,
		"DENIED by policy":                          false,
		"BLOCKED by the firewall":                   false,
	} {
		for _, protocol := range []int{2, 3} {
			withServer(t, func(string) string { return "-" + refusal + "\r\n" + hangUp }, func(t *testing.T, c Config) {
				c.Handshake.Protocol = protocol
				c.AllowBare(func() string { return "server" })
				for range 5 {
					err := connect(t.Context(), c)
					require.ErrorContains(t, err, refusal)
					require.NotContains(t, err.Error(), "TLS")
					require.Equal(t, permanent, pool.IsPermanent(err), "%v", err)
					require.False(t, c.Handshake.Peer.Bare())
				}
			})
		}
	}
}

// closedConn fails every write, as a Unix socket does once the server has closed it.
type closedConn struct{ net.Conn }

func (closedConn) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestRefusalBeforeFirstWriteIsQuoted(t *testing.T) {
	for _, refusal := range []string{"ERR max number of clients reached", "BLOCKED by the firewall"} {
		client, server := memnet.Pipe(memnet.Options{})
		_, err := server.Write([]byte("-" + refusal + "\r\n"))
		require.NoError(t, err)
		require.NoError(t, server.Close())
		err = Handshake{Types: testTypes{}}.Run(t.Context(), &pool.Dial{Conn: pool.NewConn(closedConn{client}, client, time.Time{})})
		require.ErrorContains(t, err, refusal)
	}
}
