package main

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAURLWithReplicaReadsIsRejected(t *testing.T) {
	for _, parameter := range []string{"read_only", "route_randomly"} {
		_, err := parseFlags([]string{"--to", "redis://127.0.0.1?" + parameter + "=true"}, io.Discard)
		require.ErrorContains(t, err, parameter)
	}
}

func TestFlagsVariableIsSplitLikeSystemd(t *testing.T) {
	for text, want := range map[string][]string{
		"":                         nil,
		" --a\tb \n c ":            {"--a", "b", "c"},
		`--to 'x?a=1&b=2 3' "" z`:  {"--to", "x?a=1&b=2 3", "", "z"},
		`--to="a 'b'"c $HOME %i #`: {"--to=a 'b'c", "$HOME", "%i", "#"},
		`a\ b \"c 'd\'e' "open`:    {"a b", `"c`, "d'e", "open"},
	} {
		require.Equal(t, want, splitWords(text), text)
	}
}

func TestCommandLineOverridesFlagsVariable(t *testing.T) {
	t.Setenv("FLAGS", "--max-clients 1 --listen :1")
	c, err := parseFlags([]string{"--max-clients=2", "--flags-env=FLAGS"}, io.Discard)
	require.NoError(t, err)
	require.Equal(t, 2, c.maxClients)
	require.Equal(t, ":1", c.listen)
}

func TestASecondServerIsRefused(t *testing.T) {
	const a, b = "--to=redis://127.0.0.1:1", "--to=redis://u:hunter2@127.0.0.1:2"
	_, err := parseFlags([]string{a, b}, io.Discard)
	require.ErrorContains(t, err, "given twice")
	require.NotContains(t, withoutPasswords(err.Error()), "hunter2")

	t.Setenv("FLAGS", a+" "+b)
	_, err = parseFlags([]string{"--flags-env=FLAGS"}, io.Discard)
	require.ErrorContains(t, err, "given twice")

	t.Setenv("FLAGS", a)
	c, err := parseFlags([]string{b, b, "--flags-env=FLAGS"}, io.Discard)
	require.NoError(t, err)
	require.Equal(t, "u", c.server.Username)
}

func TestErrorsHideThePasswordOfAMisplacedURL(t *testing.T) {
	for _, url := range []string{"redis://u:hunter2@h", "redis://hunter2@h", "redis://h?db=1&sentinel_password=hunter2"} {
		for _, args := range [][]string{{url}, {"--drain", url}, {"--to:" + url}, {"--on-failure", url}, {"--password-file", url}, {"--listen", url}} {
			err := run(t.Context(), args, io.Discard)
			require.Error(t, err)
			require.NotContains(t, withoutPasswords(err.Error()), "hunter2")
		}
	}
}
