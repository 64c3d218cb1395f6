package target_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

func TestClusterKeepsIDSetInTheSlotOfItsKey(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "writer", "on", ">secret", "%W~*", "+@all")
	}
	n := tally.Count(10, 100)
	replica := nodes.Nodes[3]
	for key, ids := range map[string]string{"in": "{in}:ids", "{in}s": "{in}s:ids", "x{": "{x{}:ids", "a}{b}": "a}{b}:ids"} {
		for _, user := range []string{"", "writer:secret@"} {
			for _, kind := range []string{"stream", "list"} {
				master := nodes.Master(int(cluster.Slot([]byte(key))))
				master.Text("FLUSHALL")
				spec := "redis://" + user + replica.Addr() + "?" + kind + "=" + escaped(key)
				for known := range int64(2) {
					plain := user != "" || key == "x{" // a producer refuses both
					a := submitted(t, open(t, spec, target.Options{Plain: plain}), idJobs(n))
					require.Equal(t, []int64{int64(n), int64(n) * known}, []int64{a.Once, a.Known}, spec)
				}
				require.Equal(t, n, master.Int("SCARD", ids))
				require.Len(t, listOrStreamJobs(t, master, kind, key), n)
			}
		}
	}
}
