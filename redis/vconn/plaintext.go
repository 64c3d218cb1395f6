package vconn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	redisdial "github.com/fdengine/fullduplex/redis/internal/dial"
)

// A client library ignores its TLS settings when it is given a dialer, so a login may be meant for
// a TLS port although Options has no TLS. Credentials are therefore sent in plaintext only to an
// address that has answered a plaintext request without credentials.

// maxPlaintextAddrs bounds plaintextAddrs. When it is full, it is cleared and addresses are probed
// again.
const maxPlaintextAddrs = 4096

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// plaintextAddrs are the addresses that have answered in RESP without TLS.
type plaintextAddrs struct {
	mu struct {
		sync.Mutex
		known map[string]bool
	}
}

func (p *plaintextAddrs) has(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.known[addr]
}

func (p *plaintextAddrs) add(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.known == nil || len(p.mu.known) == maxPlaintextAddrs {
		p.mu.known = map[string]bool{}
	}
	p.mu.known[addr] = true
}

// dial returns a connection on which credentials may be sent without adding TLS.
func (p *plaintextAddrs) dial(ctx context.Context, dial dialFunc, network, addr string) (net.Conn, error) {
	conn, err := dial(ctx, network, addr)
	if _, encrypted := conn.(*tls.Conn); err != nil || encrypted || strings.HasPrefix(network, "unix") || p.has(addr) {
		return conn, err
	}
	reply, err := probe(ctx, conn, "PING")
	if string(reply) == "+PONG\r\n" || hasCode(reply, "NOAUTH") {
		p.add(addr)
		return conn, nil
	}
	_ = conn.Close()
	if err != nil && !isTimeout(err) && !errors.Is(err, pool.ErrForeign) { // some servers disconnect on any command but AUTH
		if conn, err = dial(ctx, network, addr); err != nil {
			return nil, err
		}
		_, err = probe(ctx, conn, "AUTH", "")
		_ = conn.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("no RESP reply, so the password was not sent; if the server needs TLS, set TLS or SentinelTLS "+
			"in vconn.Dialer.Options, or give fdproxy a rediss:// URL: %w", err)
	}
	p.add(addr)
	return dial(ctx, network, addr) // dial again, since a server may close the connection after refusing the probe
}

// probe sends one command and returns the reply. It gives up shortly before the deadline of ctx, at
// which the pool would replace the error with a bare timeout.
func probe(ctx context.Context, conn net.Conn, words ...string) (reply []byte, err error) {
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/10*9)
		defer cancel()
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	if _, err = conn.Write(appendRequest(nil, words...)); err == nil {
		reply, _, err = redisdial.NewConn(conn, "").Frame()
	}
	switch {
	case !stop():
		return nil, os.ErrDeadlineExceeded
	case errors.As(err, new(*resp.ProtocolError)):
		return nil, pool.ErrForeign
	}
	return reply, err
}
