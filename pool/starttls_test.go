package pool_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// startTLS is a DialFunc for a server that answers "STARTTLS" with "OK" and then expects TLS.
func startTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // enforces DialTimeout
	answer := make([]byte, len("OK\n"))
	if _, err = io.WriteString(conn, "STARTTLS\n"); err == nil {
		_, err = io.ReadFull(conn, answer)
	}
	if err == nil && string(answer) != "OK\n" {
		err = pool.Permanent(errors.New("the server declines TLS"))
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// The recipe of docs/PROTOCOL.md yields an encrypted connection.
func TestStartTLSInDialFunc(t *testing.T) {
	cert, roots := certificate(t)
	received := make(chan string, 1)
	addr := listen(t, func(conn net.Conn) {
		request := make([]byte, len("STARTTLS\n"))
		_, _ = io.ReadFull(conn, request)
		_, _ = io.WriteString(conn, "OK\n")
		secret, _ := io.ReadAll(tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{cert}}))
		received <- string(request) + string(secret)
	})
	p := newPool(t, pool.Options{Addr: addr, DialFunc: startTLS, TLS: &tls.Config{RootCAs: roots}})
	c := lease(t, p)
	_, err := io.WriteString(c, "secret")
	require.NoError(t, err)
	require.NoError(t, c.Conn.(*tls.Conn).CloseWrite())
	require.Equal(t, "STARTTLS\nsecret", <-received)
	p.Remove(c, nil)
}
