package target_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/target"
)

func TestClusterKeepsIDSetInTheSlotOfItsKey(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "writer", "on", ">secret", "%W~*", "+@all")
	}
	replica := nodes.Nodes[3]
	for key, ids := range map[string]string{"in": "{in}:ids", "{in}s": "{in}s:ids", "x{": "{x{}:ids", "a}{b}": "a}{b}:ids"} {
		for _, user := range []string{"", "writer:secret@"} {
			for _, kind := range []string{"stream", "list"} {
				master := nodes.Master(int(cluster.Slot([]byte(key))))
				master.Text("FLUSHALL")
				spec := "redis://" + user + replica.Addr() + "?" + kind + "=" + escaped(key)
				for known := range int64(2) {
					a := submitted(t, open(t, spec, target.Options{}), idJobs(100))
					require.Equal(t, []int64{100, 100 * known}, []int64{a.Once, a.Known}, spec)
				}
				require.Equal(t, 100, master.Int("SCARD", ids))
				require.Len(t, listOrStreamJobs(t, master, kind, key), 100)
			}
		}
	}
}
