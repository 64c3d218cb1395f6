package seams

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	slots "github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

type kind string

const (
	oneAddress kind = "one" // a primary and its replica, behind an address that leads to the primary
	sentinel   kind = "sentinel"
	cluster    kind = "cluster"
)

// A deployment is the set of servers that the cases share. Each case has keys of its own.
type deployment struct {
	kind      kind
	nodes     []*testserver.Redis
	sentinels *testserver.Sentinel
	cluster   *testserver.Cluster
	names     atomic.Int64

	// mu is held throughout a failover, so that the witness writes to no server that is being demoted.
	mu struct {
		sync.RWMutex
		primaries []*testserver.Redis
		shard     int // the index of the shard that is the next to fail over
	}
}

// firstSlots has the first slot of each shard of a testserver.Cluster.
var firstSlots = []int{0, 5461, 10922}

func deploy(t *testing.T, k kind) *deployment {
	d := &deployment{kind: k}
	shards := 1
	switch k {
	case oneAddress:
		d.nodes = testserver.StartNodes(t, 1)
	case sentinel:
		d.sentinels = testserver.StartSentinel(t)
		d.nodes = d.sentinels.Nodes
		for _, s := range d.sentinels.Sentinels { // a busy machine must cause no failover
			s.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "60000", "failover-timeout", "10000")
		}
	case cluster:
		d.cluster = testserver.StartCluster(t, "--cluster-node-timeout", "15000")
		d.nodes = d.cluster.Nodes
		shards = len(firstSlots)
	}
	d.mu.primaries = slices.Clone(d.nodes[:shards])
	d.awaitReplicas(t)
	return d
}

func (d *deployment) awaitReplicas(t *testing.T) {
	for _, primary := range d.mu.primaries {
		require.NoError(t, primary.Replicated(len(d.nodes)/len(d.mu.primaries)-1))
	}
}

// replicate waits until every server has the writes so far.
func (d *deployment) replicate(t *testing.T) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	d.awaitReplicas(t)
}

// newName returns a name for a case. As a hash tag, it selects the shard that is the next to fail over.
func (d *deployment) newName() string {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for {
		name := fmt.Sprintf("case%04d", d.names.Add(1))
		offset := int(slots.Slot([]byte(name))) - firstSlots[d.mu.shard]
		if 0 <= offset && offset < firstSlots[1] {
			return name
		}
	}
}

// failOver replaces the primary of the running cases. It loses no write, provided that they send none
// meanwhile. In a cluster the shards take turns, because two elections in one shard must be far apart.
func (d *deployment) failOver(t *testing.T) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.awaitReplicas(t)

	switch d.kind {
	case oneAddress:
		old := d.mu.primaries[0]
		old.Text("FAILOVER")
		require.Eventually(t, func() bool {
			info, _ := old.Do("INFO", "replication")
			return strings.Contains(fmt.Sprint(info), "master_link_status:up")
		}, patience, 10*time.Millisecond)
		d.mu.primaries[0] = d.nodes[1-slices.Index(d.nodes, old)]
	case sentinel:
		d.mu.primaries[0], _ = d.sentinels.Failover()
		d.sentinels.AwaitHealthy()
	case cluster:
		d.mu.primaries[d.mu.shard], _ = d.cluster.Failover(firstSlots[d.mu.shard])
		d.cluster.AwaitHealthy()
		d.mu.shard = (d.mu.shard + 1) % len(firstSlots)
	}
}

func (d *deployment) primary() *testserver.Redis {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.primaries[0]
}

// witness runs a command on the primary of its key, without a relay or any code under test.
func (d *deployment) witness(args ...string) (reply any, err error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for _, primary := range d.mu.primaries {
		reply, err = primary.Do(args...)
		if refusal, _ := errors.AsType[testserver.Error](err); !strings.HasPrefix(string(refusal), "MOVED") {
			break
		}
	}
	return reply, err
}
