package main

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Later jobs can overtake a redirected one, so even the first goes straight to its master. That does not
// need the right to PING.
func TestFirstJobsOnAClusterAreNotRedirected(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000", "--user", "app", "on", ">secret", "~*", "+@all", "-ping")
	lines := make([]string, 200)
	for i := range lines {
		lines[i] = strconv.Itoa(i)
	}

	load := func(user string, shard int) {
		list, slot := inShard(shard)
		master := nodes.Master(slot)
		to := "redis://" + user + master.Addr() + "?list=" + list
		code, _, errs := jobsub(strings.Join(lines, "\n"), "submit", "--format", "lines", "--to", to)
		require.Zero(t, code, errs)
		require.Equal(t, "["+strings.Join(lines, " ")+"]", master.Text("LRANGE", list, "0", "-1"))
		master.Int("DEL", list)
	}
	for shard := range 3 {
		load("", shard)
		load("app:secret@", shard)
	}
	for _, node := range nodes.Nodes {
		require.NotRegexp(t, `cmdstat_rpush:.*rejected_calls=[1-9]`, node.Text("INFO", "commandstats"))
	}
}
