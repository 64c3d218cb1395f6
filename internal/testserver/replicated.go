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
