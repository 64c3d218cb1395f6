package vconn

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestBadMasterFailsOnlyItsOwnKeys(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*", "&*")
		n.Text("ACL", "SETUSER", "bob", "on", ">pw", "+@all", "~*", "&*")
	}
	bad, live := nodes.Master(0), keyOn(1)
	bad.Text("ACL", "DELUSER", "bob")
	// Each case has a Dialer whose seed is the bad master, and a client that logged in before it went bad.
	for name, run := range map[string]func(t *testing.T, d *Dialer, old *client){
		"a known login": func(t *testing.T, d *Dialer, _ *client) {
			dial(t, d, bad.Addr()).do([]string{"AUTH ann pw", "GET " + live}, "+OK", "$-1")
			bad.Text("ACL", "LOG", "RESET")
			dial(t, d, bad.Addr()).do([]string{"AUTH ann pw", "GET " + live}, "+OK", "$-1")
			require.Equal(t, "[]", bad.Text("ACL", "LOG"), "the master whose dial failed is avoided")
		},
		"a revoked login": func(t *testing.T, d *Dialer, old *client) {
			c := dial(t, d, bad.Addr())
			c.do([]string{"AUTH ann pw", "GET " + live}, "+OK", "$-1")
			c.send("GET " + keyOn(0))
			_, err := c.conn.Read(make([]byte, 1))
			require.ErrorContains(t, err, "WRONGPASS")
			old.do([]string{"GET " + keyOn(0)}, "$-1")
		},
		"a new login": func(t *testing.T, d *Dialer, _ *client) {
			c := dial(t, d, bad.Addr())
			c.do([]string{"AUTH bob pw", "GET " + live}, "+OK", "$-1")
			c.send("SET " + keyOn(0) + " v")
			_, err := c.conn.Read(make([]byte, 1))
			require.ErrorContains(t, err, "WRONGPASS")
			require.Zero(t, bad.Int("DBSIZE"))
		},
		"a subscription": func(t *testing.T, _ *Dialer, old *client) {
			old.send("SUBSCRIBE news")
			require.Contains(t, old.reply(), "subscribe")
		},
		"a wrong password": func(t *testing.T, d *Dialer, _ *client) {
			c := dial(t, d, bad.Addr())
			c.send("AUTH ann wrong")
			require.Contains(t, c.reply(), "-WRONGPASS")
		},
	} {
		t.Run(name, func(t *testing.T) {
			bad.Text("ACL", "SETUSER", "ann", ">pw")
			d := &Dialer{FindCluster: true}
			t.Cleanup(func() { _ = d.Close() })
			old := dial(t, d, bad.Addr())
			old.do([]string{"AUTH ann pw", "GET " + keyOn(0)}, "+OK", "$-1")
			bad.Text("ACL", "SETUSER", "ann", "resetpass", ">other")
			run(t, d, old)
		})
	}
}

// cutAtLoginCheck closes itself at an AUTH outside a handshake, if it is armed.
type cutAtLoginCheck struct {
	net.Conn
	armed *atomic.Bool
}

func (c cutAtLoginCheck) Write(p []byte) (int, error) {
	if bytes.Equal(p, appendRequest(nil, "AUTH", "ann", "pw")) && c.armed.Swap(false) {
		return len(p), c.Close()
	}
	return c.Conn.Write(p)
}

func TestLoginCheckOutlivesItsMaster(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*")
	}
	var armed atomic.Bool
	d := &Dialer{FindCluster: true}
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return cutAtLoginCheck{conn, &armed}, err
	}
	t.Cleanup(func() { _ = d.Close() })
	seed := nodes.Master(0).Addr()
	dial(t, d, seed).do([]string{"AUTH ann pw", "GET " + keyOn(0)}, "+OK", "$-1")
	armed.Store(true)
	dial(t, d, seed).do([]string{"AUTH ann pw", "GET " + keyOn(1)}, "+OK", "$-1")
	require.False(t, armed.Load())
}
