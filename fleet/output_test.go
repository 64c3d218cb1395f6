//go:build unix

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOutputIsThatOfOneAttempt(t *testing.T) {
	for name, first := range map[string]string{"held": "echo error", "written": "head -c 200000 /dev/zero"} {
		home(t)
		code, out, errs := fleet(t, "p = ['x', 'good']\n[models.x]\ntool = 'sh'\nargs = ['-c', '"+first+"; exit 29']\n", "lb", "p")
		require.Zero(t, code, errs)
		require.True(t, out == "good \n", "%s: %.40q", name, out)
		require.Contains(t, errs, "bytes of the failed attempt's standard output")
	}
}

func TestOutputThatCannotBeTakenBackEndsFailover(t *testing.T) {
	for name, prelude := range map[string]string{"pipe": "", "shared file": "exec >>log", "file with other data": "exec >log; echo other"} {
		t.Run(name, func(t *testing.T) {
			c := process(t, prelude)
			conf := models + "p = ['x', 'y']\n[models.x]\ntool = 'sh'\nargs = ['-c', 'head -c 200000 /dev/zero; exit 29']\n" +
				"[models.y]\ntool = 'sh'\nargs = ['-c', 'touch second']\n"
			require.NoError(t, os.WriteFile(filepath.Join(c.Dir, "fleet.toml"), []byte(conf), 0o600))
			c.Args = append(c.Args, "--failover", "safe-only")
			c.Stdout = new(bytes.Buffer)
			require.NoError(t, c.Start())

			code, log := waitForExit(c)
			require.Equal(t, exitFailed, code, log)
			require.Contains(t, log, "its output would follow that of the failed attempt")
			require.NoFileExists(t, filepath.Join(c.Dir, "second"))
		})
	}
}

func TestAStdoutRuleJoinsNoOutputsInAPipe(t *testing.T) {
	run := func(first string) (code int, out, log string) {
		c := process(t, "")
		conf := "pools.p = ['x', 'y']\n[tools.sh]\nsilent = true\nfailures = [{ stdout = 'limit', reason = 'rate_limited' }]\n" +
			"[models.x]\ntool = 'sh'\nargs = ['-c', '" + first + "; echo limit; exit 1']\n[models.y]\ntool = 'sh'\nargs = ['-c', 'echo answer']\n"
		require.NoError(t, os.WriteFile(filepath.Join(c.Dir, "fleet.toml"), []byte(conf), 0o600))
		c.Args = append(c.Args, "--failover", "safe-only")
		var piped bytes.Buffer
		c.Stdout = &piped
		require.NoError(t, c.Start())

		code, log = waitForExit(c)
		return code, piped.String(), log
	}

	code, out, log := run("head -c 200000 /dev/zero")
	require.Equal(t, exitFailed, code, log)
	require.Contains(t, log, "its output would follow that of the failed attempt")
	require.NotContains(t, out, "answer")

	// A busy machine may stretch the pause beyond the time for which output is held.
	code, out, log = run("echo thinking; sleep 1.2")
	require.Equal(t, map[int]string{exitDone: "answer\n", exitFailed: "thinking\nlimit\n"}[code], out, log)
}
