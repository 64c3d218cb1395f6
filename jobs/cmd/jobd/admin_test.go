package main

import (
	"bytes"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestDataDirectoryMayShareASubcommandName(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("member", 0o700))
	require.NoError(t, os.WriteFile("member/node", nil, 0o600))
	for line, want := range map[string]bool{
		"member": true, "--restore file recover": true, "backup --addr 127.0.0.1:1": true,
		"member list": false, "member -h": false, "backup": false, "backup file": false, "recover --dry-run dir": false,
	} {
		require.Equal(t, want, namesDirectory(strings.Fields(line)), line)
	}
}

func TestInvalidBackupOrRecoverChangesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("old", []byte("yesterday"), 0o600))
	for line, want := range map[string]string{
		"backup . old":    "holds no jobd history",
		"backup .":        "not a regular file",
		"recover .":       "holds no jobd history",
		"recover missing": "missing",
		"member delete":   "unknown command",
	} {
		var out lockedBuffer
		require.Equal(t, exitFailed, run(strings.Fields(line), std{&out, &out}), line)
		require.Contains(t, out.String(), want)
	}
	all, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Len(t, all, 1)
	old, err := os.ReadFile("old")
	require.NoError(t, err)
	require.Equal(t, "yesterday", string(old))
}

// cuttingListener accepts connections that end before they have sent a certain text.
type cuttingListener struct {
	net.Listener
	text string
}

func (l cuttingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return cuttingConn{c, l.text}, err
}

type cuttingConn struct {
	net.Conn
	text string
}

func (c cuttingConn) Write(b []byte) (int, error) {
	before, _, found := bytes.Cut(b, []byte(c.text))
	n, err := c.Conn.Write(before)
	if found {
		return n, errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}

func TestAnInterruptedDownloadReplacesNoBackup(t *testing.T) {
	t.Parallel()
	const payload = "the download ends here"
	cut := func(l net.Listener) net.Listener { return cuttingListener{l, payload} }
	addr := testnode.Start(t, server.Options{WrapListener: cut}).Addr()
	_, err := testnode.Connect(t, jobs.Options{Addrs: []string{addr}}).Submit(t.Context(), jobs.Job{Queue: "q", Payload: []byte(payload)})
	require.NoError(t, err)
	name := filepath.Join(t.TempDir(), "backup")
	require.NoError(t, os.WriteFile(name, []byte("yesterday"), 0o600))

	code, out := runLine("backup", "--to=jobd://"+addr, name)
	require.Equal(t, exitFailed, code, out)
	require.Contains(t, out, "nothing was saved")
	old, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "yesterday", string(old))
}
