package pool_test

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

// serveInMemory returns a DialFunc whose server calls serve for each connection, and then closes it.
func serveInMemory(serve func(net.Conn)) func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) {
		client, server := memnet.Pipe(memnet.Options{})
		go func() {
			defer server.Close()
			serve(server)
		}()
		return client, nil
	}
}

// Each dial names its own host, unless the configuration had a ServerName when New was called.
func TestTLSConfigurationIsNotShared(t *testing.T) {
	for configured, want := range map[string][]string{"": {"a.test", "b.test"}, "all.test": {"all.test", "all.test"}} {
		names := make(chan string, 1)
		server := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			names <- hello.ServerName
			return nil, errBoom
		}}

		role := newFakeRole("")
		config := &tls.Config{ServerName: configured, CurvePreferences: []tls.CurveID{tls.X25519}}
		dial := serveInMemory(func(c net.Conn) { _ = tls.Server(c, server).Handshake() })
		p := newPool(t, pool.Options{Find: role.find, TLS: config, DialFunc: dial})
		config.ServerName = "changed.test"

		for i, addr := range []string{"a.test:1", "b.test:1"} {
			role.addr.Store(addr)
			_, err := p.Lease(t.Context())
			require.Error(t, err)
			require.Equal(t, want[i], <-names)
		}
	}
}

// The error suggests ServerName only if that would help: a node's certificate is for another name, and
// its configuration has none.
func TestNodeWithAnotherNameSuggestsServerName(t *testing.T) {
	cert, roots := certificate(t)
	server := &tls.Config{Certificates: []tls.Certificate{cert}}
	serve := func(c net.Conn) { _ = tls.Server(c, server).Handshake() }

	for name, test := range map[string]struct {
		ofNode   *tls.Config
		addr     string
		serve    func(net.Conn)
		suggests bool
	}{
		"another name":      {&tls.Config{RootCAs: roots}, "node.test:1", serve, true},
		"ServerName is set": {&tls.Config{RootCAs: roots, ServerName: "all.test"}, "node.test:1", serve, false},
		"not a node":        {nil, "node.test:1", serve, false},
		"expired":           {&tls.Config{RootCAs: roots, Time: func() time.Time { return time.Unix(1, 0) }}, "127.0.0.1:1", serve, false},
		"no certificate":    {&tls.Config{RootCAs: roots}, "node.test:1", func(net.Conn) {}, false},
	} {
		p := newPool(t, pool.Options{
			Addr: test.addr, DialFunc: serveInMemory(test.serve),
			TLS: &tls.Config{RootCAs: roots}, TLSFor: func(string) *tls.Config { return test.ofNode },
		})

		_, err := p.Lease(t.Context())
		require.Error(t, err, name)
		require.Equal(t, test.suggests, strings.Contains(err.Error(), "set TLS.ServerName"), "%s: %v", name, err)
		require.Equal(t, name != "no certificate", pool.IsPermanent(err), "%s: %v", name, err)
	}
}

// A trace blames an unanswered TLS handshake until a later dial gets an answer or a refusal.
func TestTraceReportsAnUnansweredTLSHandshake(t *testing.T) {
	for name, next := range map[string]struct {
		dial   func(context.Context, string, string) (net.Conn, error)
		blamed bool
	}{
		"no connection in time": {blackHole, true},
		"a refusal":             {func(context.Context, string, string) (net.Conn, error) { return nil, errBoom }, false},
		"an answer":             {serveInMemory(func(net.Conn) {}), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, trace := dialctx.WithTrace(t.Context())
			blamedAfter := func(dial func(context.Context, string, string) (net.Conn, error)) bool {
				p := newPool(t, pool.Options{DialFunc: dial, TLS: &tls.Config{CurvePreferences: []tls.CurveID{tls.X25519}}})
				_, err := p.Lease(ctx)
				require.Error(t, err)
				synctest.Wait()
				return trace.Explain(errBoom) != errBoom
			}

			require.True(t, blamedAfter(serveInMemory(drain)), name)
			require.Equal(t, next.blamed, blamedAfter(next.dial), name)
		})
	}
}
