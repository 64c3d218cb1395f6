package testserver_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestReplicatedCoversWritesOfOtherConnections(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	replica.Stop()
	primary.Text("SET", "k", "v")
	require.Error(t, primary.Replicated(1))
	replica.Cont()
	require.NoError(t, primary.Replicated(1))
	require.Equal(t, "v", replica.Text("GET", "k"))
}
