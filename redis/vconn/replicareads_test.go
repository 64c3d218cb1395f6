package vconn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestReplicaReadsAreRejected(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.Options.ReplicaReads, d.ErrorReplies = true, true
	require.Contains(t, dial(t, d, s.Addr()).ask("INCR", "n"), "ReplicaReads is not supported")
	require.Zero(t, s.Int("EXISTS", "n"))
}
