//go:build unix

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGuessCommand(t *testing.T) {
	for word, want := range map[string]string{
		"status": "jobd member list", "Members": "jobd member list", "stauts": "jobd member list", "queue": "jobd queue list",
		"bakup": "jobd backup FILE", "wrok": "jobd work -- COMMAND", "version": "jobd --version",
		"data": "", "data1": "", "./status": "", "/var/lib/jobs": "", "": "",
	} {
		require.Equal(t, want, guessCommand(word), word)
	}
}

// A word that is not a subcommand is taken as a data directory. The node starts, and warns if it
// creates a new cluster.
func TestUnknownWordStartsANodeWithNewClusterWarning(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, founds := range []bool{true, false} {
		cmd := jobdCommand(t, "--addr", "127.0.0.1:0", "state")
		cmd.Dir = dir
		d := spawn(t, cmd)
		d.awaitLog("jobd serves at")
		require.Equal(t, founds, strings.Contains(d.Output(), "FOUNDING A NEW CLUSTER"), d.Output())
		require.Contains(t, d.Output(), `Did you mean "jobd member list"?`)
		d.Kill()
	}
}

// A word that asks about a node, or stops one, creates no directory. As a path, or as an existing
// directory, it still reaches the start of a node, which rejects the flag.
func TestCommandWordFoundsNoCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	start := func(args ...string) string {
		var out lockedBuffer
		require.Equal(t, exitFailed, run(append(args, "--failover=0"), std{&out, &out}))
		return out.String()
	}

	for word, command := range map[string]string{"status": "jobd member list", "Stop": "kill PID", "version": "jobd --version"} {
		require.Contains(t, start(word), `try "`+command+`"`)
		require.Contains(t, start("--nodes", "3", word), `try "`+command+`"`)
		require.NoDirExists(t, word)
	}

	require.NoError(t, os.Mkdir("status", 0o700))
	for _, word := range []string{"status", "./stop", "serve", "start", "jobs", "state"} {
		out := start(word)
		require.NotContains(t, out, "if you meant a directory")
		require.Contains(t, out, "--failover")
	}
}

func TestUsageErrorsNameTheLikelyCommand(t *testing.T) {
	for line, want := range map[string]string{"status --to jobd://127.0.0.1:1": "jobd member list", "cancel a": "jobd job cancel ID"} {
		var out lockedBuffer
		require.Equal(t, exitFailed, run(strings.Fields(line), std{&out, &out}))
		require.Contains(t, out.String(), want)
	}
}

func TestAURLWithCredentialsIsNoDirectoryOrAddress(t *testing.T) {
	const url = "jobd://:hunter2@127.0.0.1:1"
	for _, args := range [][]string{{url}, {"--addr", url, t.TempDir()}} {
		var out lockedBuffer
		require.Equal(t, exitFailed, run(append(args, "--failover=0"), std{&out, &out})) // in no case start a node
		require.Contains(t, out.String(), "not a URL")
		require.NotContains(t, out.String(), "hunter2")
	}
}
