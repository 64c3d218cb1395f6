package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestTheServiceHidesItsPasswordAndOpensItsSocketToItsGroup(t *testing.T) {
	t.Parallel()
	s, socket := testserver.StartRedis(t, testserver.RedisOptions{Password: "hunter2"}), socketPath(t)
	unit, err := os.ReadFile("../packaging/fdproxy.service")
	require.NoError(t, err)
	setting := func(key string) string {
		m := regexp.MustCompile("(?m)^" + key + "=(.*)").FindSubmatch(unit)
		require.NotNil(t, m, key)
		return string(m[1])
	}
	self, err := os.Executable()
	require.NoError(t, err)
	// Run the unit file's ExecStart line through a shell, which expands its variables nearly as
	// systemd does.
	cmd := exec.Command("sh", "-c", "umask "+setting("UMask")+"; exec "+strings.Replace(setting("ExecStart"), "/usr/bin/fdproxy", `"$0"`, 1), self)
	var log strings.Builder
	cmd.Env, cmd.Stderr = []string{asProxy + "=1", "FDPROXY_FLAGS=--to redis://:hunter2@" + s.Addr() + " --listen " + socket}, &log
	require.NoError(t, cmd.Start())
	defer func() { _ = cmd.Process.Kill() }()
	require.Eventually(t, func() bool {
		conn, err := net.Dial("unix", socket)
		return err == nil && conn.Close() == nil
	}, time.Minute, 10*time.Millisecond)

	conn, r := connect(t, socket)
	requireReply(t, conn, r, "INCR n", ":1")
	file, err := os.Stat(socket)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o770), file.Mode().Perm())
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", cmd.Process.Pid))
	require.NoError(t, err)
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	require.NotContains(t, string(line)+log.String(), "hunter2")
}
