package redis

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// clusterNode starts a node that belongs to no cluster. Until it has data, no slot map lists it as a replica.
func clusterNode(t *testing.T) *testserver.Redis {
	return testserver.StartRedis(t, testserver.RedisOptions{Args: []string{
		"--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "3600", "--cluster-node-timeout", "2000",
	}})
}

// replies reports whether the reply of s to a command contains want.
func replies(s *testserver.Redis, want string, args ...string) bool {
	reply, err := s.Do(args...)
	return err == nil && strings.Contains(fmt.Sprint(reply), want)
}

// foundCluster starts a cluster of one master.
func foundCluster(t *testing.T) *testserver.Redis {
	s := clusterNode(t)
	add := []string{"CLUSTER", "ADDSLOTS"}
	for slot := range cluster.Slots {
		add = append(add, strconv.Itoa(slot))
	}
	s.Text(add...)
	return s
}

func joinAsReplica(t *testing.T, n, master *testserver.Redis) {
	host, port, _ := net.SplitHostPort(master.Addr())
	n.Text("CLUSTER", "MEET", host, port)
	pollUntil(t, func() bool { return replies(n, "OK", "CLUSTER", "REPLICATE", master.Text("CLUSTER", "MYID")) })
	pollUntil(t, func() bool {
		return replies(n, "master_link_status:up", "INFO") && replies(n, "cluster_state:ok", "CLUSTER", "INFO") &&
			replies(master, "cluster_state:ok", "CLUSTER", "INFO") && replies(master, "slave", "CLUSTER", "NODES")
	})
}

// awaitListed waits until the slot maps of a master and its replica list that replica.
func awaitListed(t *testing.T, replica, master *testserver.Redis) {
	master.Text("SET", "filler", "1")
	id := replica.Text("CLUSTER", "MYID")
	pollUntil(t, func() bool {
		return replies(master, id, "CLUSTER", "SLOTS") && replies(replica, id, "CLUSTER", "SLOTS")
	})
}

func takeOver(t *testing.T, replica, master *testserver.Redis) {
	replica.Text("CLUSTER", "FAILOVER", "TAKEOVER")
	pollUntil(t, func() bool { return replies(master, "slave", "ROLE") })
}

// removeNode does what `redis-cli --cluster del-node` does. The node keeps its id.
func removeNode(n, rest *testserver.Redis) {
	rest.Text("CLUSTER", "FORGET", n.Text("CLUSTER", "MYID"))
	n.Text("CLUSTER", "RESET", "SOFT")
}

// A master is replaced, removed, and added to another cluster. An idle client must not follow it there.
func TestClientStaysWhenItsMasterJoinsAnotherCluster(t *testing.T) {
	topologyTest(t)
	for name, listed := range map[string]bool{"two nodes": true, "the map has no replica yet": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			departing, heir := foundCluster(t), clusterNode(t)
			other := foundCluster(t)
			joinAsReplica(t, heir, departing)
			if listed {
				awaitListed(t, heir, departing)
			}
			c := connectCluster(t, Options{Addrs: []string{heir.Addr()}})
			do(t, c, Get("k"))

			takeOver(t, heir, departing)
			removeNode(departing, heir)
			joinAsReplica(t, departing, other)
			awaitListed(t, departing, other)

			for i := range 20 {
				do(t, c, Set(fmt.Sprint("job", i), i).AllowReplay())
			}
			require.Equal(t, 1, other.Int("DBSIZE"), "only its filler")
			require.Equal(t, 1, heir.Int("EXISTS", "job19"))
		})
	}
}

// No node redirects PUBLISH, so a publisher must notice by itself that its master was demoted.
func TestPublisherLeavesADemotedClusterNode(t *testing.T) {
	topologyTest(t)
	testserver.NeedVersion(t, 7, 0) // for the ACL
	for name, rights := range map[string]string{"with CLUSTER INFO": "+@all", "without": "-cluster|info"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old, heir := foundCluster(t), clusterNode(t)
			joinAsReplica(t, heir, old)
			awaitListed(t, heir, old)
			for _, s := range []*testserver.Redis{old, heir} {
				s.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", rights)
			}
			c := connectCluster(t, Options{Addrs: []string{old.Addr(), heir.Addr()}, Username: "app", Password: "secret"})
			do(t, c, Publish("news", "first"))

			takeOver(t, heir, old)
			beforeThePoll, cancel := context.WithTimeout(bg, 25*time.Second)
			defer cancel()
			pollUntil(t, func() bool {
				require.NoError(t, c.Do(beforeThePoll, Publish("news", "next").AllowReplay()))
				return replies(heir, "cmdstat_publish", "INFO", "commandstats")
			})
		})
	}
}
