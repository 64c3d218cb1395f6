package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
