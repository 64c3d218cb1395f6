//go:build unix

package compat_test

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// fleetHome returns a home directory with a fleet.toml whose three models print "first", "second"
// and "third".
func fleetHome(t *testing.T) string {
	dir := t.TempDir()
	write(t, dir, "fleet.toml", `
pools.pool = ["a", "b", "c"]
tools.print = { command = "echo", silent = true, failures = [{ exit = 1, stderr = "x", reason = "rate_limited" }] }
models.a = { tool = "print", args = ["first"], env = { KEY = "value" }, dir = "/" }
models.b = { tool = "print", args = ["second"] }
models.c = { tool = "print", args = ["third"] }
`)
	return dir
}

func TestFleetContinuesFromAReleasedCursor(t *testing.T) {
	const lb = "fleet --config fleet.toml lb pool -- model"
	cursor := ".cache/fleet/pool.json"
	if runtime.GOOS == "darwin" {
		cursor = "Library/Caches/fleet/pool.json"
	}
	if *record != "" {
		home := fleetHome(t)
		require.Contains(t, mustRun(t, home, lb), "first model")
		write(t, *record, "fleet-cursor.json", read(t, home, cursor))
		return
	}
	eachRelease(t, "fleet-cursor.json", func(t *testing.T, release string) {
		home := fleetHome(t)
		write(t, home, cursor, read(t, release, "fleet-cursor.json"))
		require.Contains(t, mustRun(t, home, lb), "second model")
	})
}
