package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fleet/config"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func load(t *testing.T, text string) (*config.Config, error) {
	file := filepath.Join(t.TempDir(), "fleet.toml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	c, err := config.Load(file)
	if err != nil {
		require.Contains(t, err.Error(), file)
	}
	return c, err
}

func TestWhatCannotBeUnderstoodIsToldWithItsPlace(t *testing.T) {
	for text, want := range map[string][]string{
		"[models.a\n":                         {":1:"},
		"[models.a]\ntool = 3\n":              {":2:"},
		"[models.a]\ntool = 'x'\nmodel = 1\n": {":3: unknown key models.a.model"},
		"[pool]\nx = []\n[modles.a]\n":        {":1: unknown key pool", ":3: unknown key modles.a"},
		"[tools.x]\nfailures = [{ exit = 1, reason = 'bad luck' }]\n":                        {"tool x: failure rule 1: ", `"bad luck" is no reason: want one of`, "rate_limited"},
		"[tools.x]\nfailures = [{ reason = 'rate_limited' }]\n":                              {"no condition: set exit, stderr or both"},
		"[tools.x]\nfailures = [{ exit = 0, reason = 'rate_limited' }]\n":                    {"exit is 0: want 1 to 255"},
		"[tools.x]\nfailures = [{ stderr = '(', reason = 'startup_timeout' }]\n":             {"missing closing )", `"startup_timeout" is no reason`},
		"[tools.curl]\nfailures = [{ exit = 1 }]\n[tools.y]\nfailures = [{ exit = 256 }]\n ": {"tool curl", "tool y", "exit is 256"},
	} {
		_, err := load(t, text)
		require.Error(t, err, text)
		for _, part := range want {
			require.ErrorContains(t, err, part, text)
		}
	}
	_, err := config.Load(filepath.Join(t.TempDir(), "none"))
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestAPoolIsReadyWhenEachOfItsModelsCanBeStarted(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "tool"), []byte("#!/bin/sh\n"), 0o700))
	c, err := load(t, strings.ReplaceAll(`
[pools]
good = ["a", "b"]
empty = []
bad = ["a", "a", "none", "lost", "homeless", "broken"]

[models.a]
tool = "own"
dir = "DIR"

[models.b]
tool = "absolute"
[models.lost]
tool = "nowhere"
[models.homeless]
tool = "own"
dir = "DIR/tool"
[models.broken]
tool = "missing"
[models.spare]
tool = "own"
dir = "DIR/none"

[tools.own]
command = "./tool"
[tools.absolute]
command = "DIR/tool"
[tools.missing]
`, "DIR", filepath.ToSlash(dir)))
	require.NoError(t, err)
	require.Equal(t, []string{"bad", "empty", "good"}, c.Names())

	models, err := c.Pool("good")
	require.NoError(t, err)
	require.Len(t, models, 2)
	require.Equal(t, "a", models[0].Name)

	_, err = c.Pool("none")
	require.ErrorIs(t, err, config.ErrNoPool)
	_, err = c.Pool("empty")
	require.ErrorIs(t, err, policy.ErrNoMembers)
	_, err = c.Pool("bad")
	all := c.Check()
	for _, part := range []string{
		`pool "bad": model "a" is listed twice`, `pool "bad": model "none" is not defined in [models]`, `pool "bad": model "lost": tool "nowhere" is not defined in [tools]`,
		`pool "bad": model "homeless": dir: `, `pool "bad": model "broken": tool "missing": `,
	} {
		require.ErrorContains(t, err, part)
		require.ErrorContains(t, all, part)
	}
	require.ErrorContains(t, all, `pool "empty": the pool has no members`)
	require.ErrorContains(t, all, `model "spare": dir: `)
}

func TestAFailureIsWhatTheFirstRuleThatFitsSays(t *testing.T) {
	c, err := load(t, `
[tools.x]
failures = [
  { exit = 75, reason = "startup_transient_error" },
  { exit = 1, stderr = '(?m)^429 .*$', reason = "rate_limited" },
  { stderr = "no such option", reason = "invalid_cli_usage" },
]
[tools.curl]
failures = [{ exit = 7, reason = "task_failed" }]
`)
	require.NoError(t, err)
	for _, tc := range []struct {
		tool   string
		exit   int
		stderr string
		want   policy.Reason
	}{
		{"x", 75, "no such option", policy.StartupTransientError},
		{"x", 1, "sorry:\n429 slow down\n", policy.RateLimited},
		{"x", 1, "sorry:\r\n429 slow down\r\n", policy.RateLimited}, // from a terminal
		{"x", 2, "429 slow down\n", policy.Unclassified},
		{"x", -1, "no such option: x", policy.InvalidCLIUsage},
		{"x", 1, "", policy.Unclassified},
		{"curl", 7, "", policy.TaskFailed}, // one's own rules come first
		{"curl", 6, "", policy.UpstreamUnreachable},
		{"curl", 28, "curl: (28) Operation timed out after 1001 milliseconds with 0 bytes received", policy.Unclassified},
		{"curl", 28, "curl: (28) Connection timed out after 1001 milliseconds", policy.UpstreamUnreachable},
	} {
		require.Equal(t, tc.want, c.Tools[tc.tool].Recognise(tc.exit, []byte(tc.stderr)), "%+v", tc)
	}
}
