package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

var setBaseline = flag.String("set.baseline", "", "the commit to compare a set with; the default is the last release")

// wholeBacklog is a backlog for the program setdrain.
type wholeBacklog struct {
	queues, each int
	failOnce     bool
	limits       redis.Limits
}

// againstBaseline times whole backlogs, each in a new process, with this commit and with another.
func (b setBench) againstBaseline() (rows []setRow) {
	const root = "../.."
	commit := *setBaseline
	if commit == "" {
		releases, err := os.ReadFile(filepath.Join(root, ".ci", "releases"))
		require.NoError(b, err)
		words := strings.Fields(string(releases))
		commit = words[len(words)-1]
	}
	baseline, err := buildBaseline(root, commit, "./setdrain", b.TempDir())
	require.NoError(b, err)
	current := filepath.Join(b.TempDir(), "setdrain")
	out, err := exec.Command("go", "build", "-o", current, "./setdrain").CombinedOutput()
	require.NoError(b, err, "%s", out)

	some := wholeBacklog{queues: someTenants, each: 200}
	failing, limited := some, some
	failing.failOnce = true
	limited.limits = redis.Limits{Running: setParallel, PerSecond: 1e6}

	programs := []string{current, baseline}
	for _, row := range []struct {
		name  string
		load  wholeBacklog
		least float64
	}{
		{"one queue", wholeBacklog{queues: 1, each: 40_000}, 0.7},
		{"200 queues", some, 1.3},
		{"10,000 queues with four jobs each", wholeBacklog{queues: manyTenants, each: 4}, 1},
		{"200 queues, every job fails once", failing, 0},
	} {
		rates := b.interleave(len(programs), func(i int) float64 { return b.drainRate(programs[i], row.load) })
		rows = append(rows, rateRow(fmt.Sprintf("Jobs/s of a whole backlog, beside %s: %s", commit, row.name), rates[0], rates[1], row.least))
	}

	loads := []wholeBacklog{limited, some}
	rates := b.interleave(len(loads), func(i int) float64 { return b.drainRate(current, loads[i]) })
	return append(rows, rateRow("Jobs/s of a whole backlog: 200 queues with limits, beside the same without", rates[0], rates[1], 0))
}

func (b setBench) drainRate(program string, load wholeBacklog) float64 {
	b.fill(setSystem{}, tenants(load.queues), load.each, drainPayload)
	c, err := redis.New(redis.Options{Addr: b.server.Addr()})
	require.NoError(b, err)
	defer c.Close()
	require.NoError(b, redis.QueueWorker{Client: c, Set: tenantSet}.SetLimits(b.Context(), load.limits))

	out, err := exec.CommandContext(b.Context(), program, "-addr", b.server.Addr(), "-set", tenantSet,
		"-jobs", strconv.Itoa(load.queues*load.each), "-fail="+strconv.FormatBool(load.failOnce)).Output()
	require.NoError(b, err)
	rate, err := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
	require.NoError(b, err)
	return rate
}
