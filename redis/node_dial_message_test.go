package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// cannedConn is a connection that discards writes. Its reads return reply, and then err.
type cannedConn struct {
	net.Conn
	reply string
	err   error
}

func (c *cannedConn) Write(p []byte) (int, error) { return len(p), nil }

func (c *cannedConn) Read(p []byte) (int, error) {
	if c.reply == "" {
		return 0, c.err
	}
	n := copy(p, c.reply)
	c.reply = c.reply[n:]
	return n, nil
}

func TestDialErrorsNameTheAddressAndTheCauseOnce(t *testing.T) {
	const addr = "127.0.0.1:7000" // never dialed: every case has a DialFunc
	reset := &net.OpError{
		Op: "read", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7000},
		Err: os.NewSyscallError("read", syscall.ECONNRESET),
	}
	serving := func(reply string, err error) func(context.Context, string, string) (net.Conn, error) {
		return func(context.Context, string, string) (net.Conn, error) {
			conn, _ := net.Pipe()
			return &cannedConn{conn, reply, err}, nil
		}
	}
	refusing := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }
	for name, tc := range map[string]struct {
		options Options
		want    string // a regular expression
	}{
		"refused in a list": {
			Options{Addrs: []string{addr}, DialFunc: refusing},
			`cannot reach ` + addr + `: refused`,
		},
		"TLS to a plain server": {
			Options{Addr: addr, TLS: new(tls.Config), DialFunc: serving("-ERR unknown command\r\n", io.EOF)},
			`dial ` + addr + `: tls: [^:]+ \(possibly a TLS mismatch\)`,
		},
		"plain to a TLS server": {
			Options{Addr: addr, DialFunc: serving("", reset)},
			`dial ` + addr + `: handshake: \w+ was not answered: [^:]+ \(possibly a TLS mismatch\)`,
		},
		"Sentinel without its password": {
			Options{Addrs: []string{addr}, MasterName: "m", DialFunc: serving("-NOAUTH Authentication required.\r\n", io.EOF)},
			`MasterName "m": dial ` + addr + `: handshake: [^:]+SentinelPassword[^:]+: redis: NOAUTH [^:]+`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, err := New(tc.options)
				require.NoError(t, err)
				defer func() { _ = c.Close(); <-c.Done() }()
				_, err = c.With(CallOptions{FailFast: true}).Get(t.Context(), "k")
				require.Error(t, err)
				require.Regexp(t, `^no usable connection \(not sent\): `+tc.want+`$`, err.Error())
			})
		})
	}
}
