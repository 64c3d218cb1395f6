package testserver

import (
	"strconv"
	"testing"
)

// StartReplicated runs a primary and one replica, and returns when the replica is in sync.
func StartReplicated(tb testing.TB) (primary, replica *Redis) {
	tb.Helper()
	primary = StartRedis(tb, RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0"}})
	replica = StartRedis(tb, RedisOptions{})
	replica.Text("REPLICAOF", "127.0.0.1", strconv.Itoa(primary.place.Port))
	await(tb, func() error { return inSync(replica) })
	await(tb, func() error { return primary.Replicated(1) })
	return primary, replica
}

// StartNodes runs a primary and its replicas, and returns them in that order when the replicas are
// connected. args are passed to each server.
func StartNodes(tb testing.TB, replicas int, args ...string) (nodes []*Redis) {
	tb.Helper()
	args = append([]string{"--repl-diskless-sync-delay", "0"}, args...)
	for range 1 + replicas {
		nodes = append(nodes, StartRedis(tb, RedisOptions{Args: args}))
	}
	for _, n := range nodes[1:] {
		n.Text("REPLICAOF", "127.0.0.1", strconv.Itoa(nodes[0].place.Port))
	}
	for _, n := range nodes[1:] {
		await(tb, func() error { return inSync(n) })
	}
	return nodes
}
