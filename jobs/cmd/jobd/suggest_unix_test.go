//go:build unix

package main

import (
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
		cmd := jobdCommand(t, "--addr", "127.0.0.1:0", "status")
		cmd.Dir = dir
		d := spawn(t, cmd)
		d.awaitLog("jobd serves at")
		require.Equal(t, founds, strings.Contains(d.Output(), "FOUNDING A NEW CLUSTER"), d.Output())
		require.Contains(t, d.Output(), `Did you mean "jobd member list"?`)
		d.Kill()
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
