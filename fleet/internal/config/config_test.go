package config_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fleet/internal/config"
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

func TestParseErrorsReportTheirPosition(t *testing.T) {
	for text, want := range map[string][]string{
		"[models.a\n":                                                                        {":1:"},
		"[models.a]\ntool = 3\n":                                                             {":2:"},
		"[models.a]\ntool = 'x'\nmodel = 1\n":                                                {":3: unknown key models.a.model"},
		"[pool]\nx = []\n[modles.a]\n":                                                       {":1: unknown key pool", ":3: unknown key modles.a"},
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

func TestPoolIsReadyIfAllModelsCanStart(t *testing.T) {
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
silent = true
command = "./tool"
[tools.absolute]
silent = true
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

func TestFirstMatchingRuleClassifiesFailure(t *testing.T) {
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
		{"x", 1, "sorry:\r\n429 slow down\r\n", policy.RateLimited}, // CRLF line endings, as a terminal writes them
		{"x", 2, "429 slow down\n", policy.Unclassified},
		{"x", -1, "no such option: x", policy.InvalidCLIUsage},
		{"x", 1, "", policy.Unclassified},
		{"curl", 7, "", policy.TaskFailed}, // user rules take precedence over built-in rules
		{"curl", 5, "", policy.UpstreamUnreachable},
		{"curl", 97, "", policy.UpstreamUnreachable},
		{"curl", 77, "", policy.Unclassified},
		{"curl", 56, "curl: (56) OpenSSL SSL_read: error:0A00045C:SSL routines::tlsv13 alert certificate required, errno 0", policy.UpstreamUnreachable},
		{"curl", 56, "curl: (56) OpenSSL SSL_read: error:0A0003FC:SSL routines::sslv3 alert bad record mac, errno 0", policy.Unclassified},
		{"curl", 6, "", policy.UpstreamUnreachable},
		{"curl", 28, "curl: (28) Operation timed out after 1001 milliseconds with 0 bytes received", policy.Unclassified},
		{"curl", 28, "curl: (28) Connection timed out after 1001 milliseconds", policy.UpstreamUnreachable},
	} {
		require.Equal(t, tc.want, c.Tools[tc.tool].Recognise(tc.exit, nil, []byte(tc.stderr)), "%+v", tc)
	}
}

func TestErrorsNameTheKeyAndTheFix(t *testing.T) {
	for text, want := range map[string]string{
		"[models.a]\nargs = '-v'":                         `:2:8: models.a.args is a string: want an array of strings, such as ["--model", "large"]`,
		"[models.a]\nargs = ['-n', 3]":                    "models.a.args[2] is a number: want a string in quotes",
		"[models.a]\nenv = { PORT = 80 }":                 "models.a.env.PORT is a number: want a string in quotes",
		"[models.a]\nenv = ['A=b']":                       "models.a.env is an array: want a table, such as",
		"[models.a]\nTOOL = true":                         "models.a.TOOL is a boolean: want",
		"[models.a.dir]":                                  "models.a.dir is a table: want",
		"[models.'a b']\ndir = 2026-01-01":                `models."a b".dir is a date or time: want`,
		"[[models]]\ntool = 'x'":                          "models is an array: want a table for each model, such as [models.NAME]",
		"models.a = 'curl'":                               "models.a is a string: want a table",
		"pools = ['a']":                                   "pools is an array: want a table",
		"[pools]\np = 'a'":                                "pools.p is a string: want an array of model names",
		"[pools.p]\nmodels = ['a']":                       "pools.p is a table: want an array of model names",
		"[tools.x]\nsilent = 'yes'":                       "tools.x.silent is a string: want true or false",
		"[tools.x]\ncommand = ['a', 'b']":                 "tools.x.command is an array: want",
		"tools.x.failures = { exit = 1 }":                 "tools.x.failures is a table: want an array of rules",
		"tools.x.failures = [{}, { exit = '1' }]":         "tools.x.failures[2].exit is a string: want an exit code from 1 to 255",
		"tools.x.failures = [{ exit = 1.5 }]":             "tools.x.failures[1].exit is a fraction: want",
		"[[tools.x.failures]]\nexit = [1, 2]":             "tools.x.failures[1].exit is an array: want",
		"[models.a]\ntool = 1\ndir = 2":                   "models.a.tool is a number",
		"[models.a]\nmodel = 1":                           ":2: unknown key models.a.model: want args, dir, env or tool",
		"models.a = { tool = 'x', arg = [] }":             ":1: unknown key arg: want args, dir, env or tool",
		"[models.a]\ntool = curl":                         `in the value of tool: put strings in quotes`,
		"[pools]\r\np = [a, b]\r\n":                       `in the value of p: put strings in quotes`,
		"models.a = { tool = 'x', dir = /srv }":           `in the value of dir: put strings in quotes`,
		"[models.a]\ntool = fetch":                        `in the value of tool: put strings in quotes`,
		"[tools.x]\nfailures = [\n{ stderr = \"\\d+\" }]": `in the value of stderr: put a string with backslashes in single quotes`,
		"[pool]":                                           "unknown key pool: want models, pools or tools",
		"[tools.x]\nfailures = [{ code = 1 }]":             "code: want exit, reason, stderr or stdout",
		"tools.x.failures = [{ stdout = '(' }]":            "tool x: failure rule 1: stdout: error parsing regexp",
		"tools.x.failures = [{ exit = 1, reason = 'no' }]": `tool x: failure rule 1: reason: "no" is no reason: want one of`,
	} {
		_, err := load(t, text)
		if assert.ErrorContains(t, err, want, text) {
			assert.NotRegexp(t, `config\.|struct|map\[|\[\]string|slice`, err.Error(), text)
		}
	}

	c, err := load(t, "models.a = {}\nmodels.b.tool = 'ask'\nmodels.c = { tool = 'curl', dir = '~/work' }")
	require.NoError(t, err)
	require.ErrorContains(t, c.Check(), `model "a": the key tool is missing`)
	require.ErrorContains(t, c.Check(), "add a table [tools.ask]")
	require.ErrorContains(t, c.Check(), "correct models.c.dir, in which ~ and $NAME are not expanded")
}

func TestCurlHTTPStatusRulesMatchExit22And56(t *testing.T) {
	c, err := load(t, "")
	require.NoError(t, err)
	curl := c.Tools["curl"]
	for status, want := range map[int]policy.Reason{
		429: policy.RateLimited, 503: policy.NotAccepting, 529: policy.NotAccepting,
		401: policy.AuthPermanentlyUnusable, 404: policy.InvalidRequest, 502: policy.TaskFailed,
	} {
		for _, exit := range []int{22, 56} {
			line := fmt.Sprintf("curl: (%d) The requested URL returned error: %d\n", exit, status)
			require.Equal(t, want, curl.Recognise(exit, nil, []byte(line)), line)
		}
	}
	const retriedThenReset = "curl: (22) The requested URL returned error: 429\ncurl: (56) Recv failure: Connection reset by peer\n"
	require.Equal(t, policy.Unclassified, curl.Recognise(56, nil, []byte(retriedThenReset)))
}
