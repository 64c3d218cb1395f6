package main

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestInvalidFlagsAreReportedTogetherBeforeStartup(t *testing.T) {
	for line, want := range map[string][]string{
		"":                     {"accepts 1 arg(s)"},
		"--id 4 --peers a,b,c": {"--id is 4: want 1 to 3"},
		"--id 1":               {"--peers is not given"},
		"--peers a:b --id 1":   {`--peers: address "a:b"`},
		"--failover 1ms --tls-cert none --secret-file none --restore none": {
			"--failover is 1ms", "--tls-cert and --tls-key: open none", "--secret-file: open none", "--restore: open none",
		},
		"--addr 0.0.0.0:1":        {"without TLS and a secret"},
		"--secret-file= --id 1":   {"--secret-file is empty"},
		"--nodes 3 --id 1":        {"want at most 9, and neither --peers"},
		"--nodes 3 --addr nobody": {"--addr: address nobody"},
	} {
		args := strings.Fields(line)
		dir := filepath.Join(t.TempDir(), "data")
		if line != "" {
			args = append(args, dir)
		}
		var out, errs lockedBuffer
		require.Equal(t, exitFailed, run(args, std{&out, &errs}), line)
		for _, w := range want {
			require.Contains(t, errs.String(), w, line)
		}
		require.NoDirExists(t, dir)
	}
}

func TestNodesFlagChildrenExitWithTheirParent(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("a process cannot be told to end there")
	}
	var out lockedBuffer
	cmd := jobdCommand(t, "--nodes", "3", "--addr", testserver.FreeAddrs(t, 3)[0], t.TempDir())
	cmd.Stdout = &out
	d := spawn(t, cmd)
	await(t, "the first line is printed", func() bool { return strings.Contains(out.String(), "\n") })
	first, _, _ := strings.Cut(out.String(), "\n")
	addrs := strings.Split(strings.TrimPrefix(first, "clients connect to "), ",")
	require.Len(t, addrs, 3)
	conn, err := connectPrimary(addrs)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	require.NoError(t, d.Terminate(t.Context()))
	for _, addr := range addrs {
		_, err := connect(addr)
		require.Error(t, err)
	}
}
