package vconn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestAProbeBorrowsASessionOnlyForItsPing(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Password: "secret"})
	d.Options.Addr = s.Addr()
	proxied(t, d, Peer{}).do([]string{"AUTH secret", "SET k v"}, "+OK", "+OK")
	proxied(t, d, Peer{Probe: true}).do([]string{"PING", "GET k"}, "+PONG", "-NOAUTH Authentication required.")
}

// A session whose credentials were revoked must not make the server look unhealthy.
func TestProbeSkipsARevokedSession(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.Options.Addr = s.Addr()
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*")
	proxied(t, d, Peer{}).do([]string{"AUTH ann pw", "SET k v"}, "+OK", "+OK")
	s.Text("ACL", "DELUSER", "ann")
	awaitDisconnected(t, d)
	require.Equal(t, "+PONG", proxied(t, d, Peer{Probe: true}).ask("PING"))
}
