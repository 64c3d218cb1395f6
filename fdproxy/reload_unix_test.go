//go:build unix

package main

import (
	"bufio"
	"crypto/tls"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestSIGHUPReloadsTheCertificateAndThePassword(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">old", "+@all", "~*")
	old := testserver.NewCertificate(t)
	renewed := testserver.NewCertificate(t)
	password := filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(password, []byte("old\n"), 0o600))
	socket, _ := start(t, "app:@"+s.Addr(), "--password-file", password, "--tls-cert", old.CertFile, "--tls-key", old.KeyFile)
	old.Client.ServerName, renewed.Client.ServerName = "localhost", "localhost"
	conn, err := tls.Dial("unix", socket, old.Client)
	require.NoError(t, err)
	defer conn.Close()
	r := bufio.NewReader(conn)
	requireReply(t, conn, r, "INCR n", ":1")

	s.Text("ACL", "SETUSER", "app", "<old", ">new")
	require.NoError(t, os.WriteFile(password, []byte("new\n"), 0o600))
	require.NoError(t, os.Rename(renewed.CertFile, old.CertFile))
	require.NoError(t, os.Rename(renewed.KeyFile, old.KeyFile))
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	require.Eventually(t, func() bool {
		conn, err := tls.Dial("unix", socket, renewed.Client)
		if err != nil {
			return false
		}
		defer conn.Close()
		// Selecting another database makes the proxy dial the server with the reloaded password.
		_, _ = io.WriteString(conn, "SELECT 1\r\n")
		reply, _ := bufio.NewReader(conn).ReadString('\n')
		return reply == "+OK\r\n"
	}, time.Minute, 10*time.Millisecond)
	requireReply(t, conn, r, "INCR n", ":2")
}
