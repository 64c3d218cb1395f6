package redis

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The masters of onFakeCluster. The second has only the last slot.
const firstMaster, secondMaster = "a:1", "b:1"

// onFakeCluster is like onFakeClock, but s plays both masters of a cluster. Only hook redirects.
func onFakeCluster(t *testing.T, s *testserver.Redis, hook func(master string, r interpose.Request) string, test func(t *testing.T, o Options)) {
	const shard = "*3\r\n:%d\r\n:%d\r\n*3\r\n$1\r\n%s\r\n:1\r\n$1\r\n%[3]s\r\n"
	slots := "*2\r\n" + fmt.Sprintf(shard, 0, 16382, "a") + fmt.Sprintf(shard, 16383, 16383, "b")

	s.Text("FLUSHALL")
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		for _, master := range []string{firstMaster, secondMaster} {
			l, err := network.Listen(master)
			require.NoError(t, err)
			interpose.Serve(t, l, s.Addr(), func(r interpose.Request) string {
				switch strings.Join(r.Words, " ") {
				case "CLUSTER SLOTS":
					return slots
				case "CLUSTER MYID":
					return "$1\r\n" + master[:1] + "\r\n"
				case "ASKING":
					return "+OK\r\n"
				}
				return hook(master, r)
			})
		}
		test(t, Options{Addr: firstMaster, DialFunc: network.Dial})
	})
}

// openFakeCluster returns a client that is closed before its bubble ends.
func openFakeCluster(t *testing.T, o Options) *Client {
	c, err := NewCluster(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = c.Close()
		<-c.Done()
	})
	return c
}
