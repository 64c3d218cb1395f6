package main

import (
	"bufio"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/vconn"
)

const noAuth = "-NOAUTH Authentication required."

// remoteConn is an in-memory connection that reports addr as its remote address.
type remoteConn struct {
	net.Conn
	addr net.Addr
}

func (f remoteConn) RemoteAddr() net.Addr { return f.addr }

// The password in --to must authenticate only trusted clients. All others must send AUTH
// themselves.
func TestOnlyTrustedClientsUseTheProxysPassword(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Password: "secret"})
	clients := []net.Addr{&net.UnixAddr{}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, &net.TCPAddr{IP: net.IPv6loopback}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}}
	for flag, trusted := range map[string]int{"--require-auth": 0, "--require-auth=false": 3, "--trust-remote": 4} {
		c, err := parseFlags([]string{"--to", "redis://:secret@" + s.Addr(), flag}, io.Discard)
		require.NoError(t, err)
		p := &proxy{config: c, dialer: &vconn.Dialer{Options: c.server}}
		for i, addr := range clients {
			conn, accepted := net.Pipe()
			p.admit(remoteConn{accepted, addr})
			r, want := bufio.NewReader(conn), noAuth
			if i < trusted {
				want = "+PONG"
			}
			requireReply(t, conn, r, "PING", want)
			requireReply(t, conn, r, "RESET", "+RESET")
			requireReply(t, conn, r, "PING", want)
			requireReply(t, conn, r, "AUTH secret", "+OK")
			requireReply(t, conn, r, "PING", "+PONG")
			require.NoError(t, conn.Close())
		}
		require.NoError(t, p.shutdown(t.Context()))
	}
}

func TestPasswordFileToleratesBOMAndLineEndings(t *testing.T) {
	s := &secrets{config: &config{passwordFile: filepath.Join(t.TempDir(), "password")}}
	for text, want := range map[string]string{
		"a b": "", "a b\n": "", "\ufeffa b\r\n\r\n": "", "a b \r": "", "\n": "is empty", "a\nb": "several lines", "\xff\xfea\x00": "UTF-16",
	} {
		require.NoError(t, os.WriteFile(s.passwordFile, []byte(text), 0o600))
		if err := s.load(); want != "" {
			require.ErrorContains(t, err, want)
		} else {
			require.NoError(t, err)
			require.Equal(t, "a b", *s.password.Load())
		}
	}
}

func TestContradictoryFlagsAreRefused(t *testing.T) {
	for want, args := range map[string][]string{
		"reply or close":        {"--on-failure=drop"},
		"--trust-remote exclud": {"--require-auth", "--trust-remote"},
		"a password in --to":    {"--to=redis://:a@127.0.0.1", "--password-file=f"},
		"given together":        {"--tls-key=k"},
		"must not be negative":  {"--idle-timeout=-1s"},
		"at least 1024":         {"--max-request=0"},
	} {
		_, err := parseFlags(args, io.Discard)
		require.ErrorContains(t, err, want)
	}
}
