package vconn

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// throughSentinels returns the options for the primary that the Sentinels at addrs monitor. A poll
// of them has two seconds, so a busy process that is paused again and again can fail many in a row.
func throughSentinels(addrs []string) redis.Options {
	o := redis.Options{Addrs: addrs, MasterName: testserver.PrimaryName}
	o.Engine.MaxOutage = 2 * time.Minute
	return o
}

func TestDiscoveredSentinelsOutliveTheSessionThatFoundThem(t *testing.T) {
	t.Parallel()
	s := testserver.StartSentinel(t)
	d := &Dialer{Options: throughSentinels(s.Addrs()[:1])}
	defer d.Close()
	c := dial(t, d, "")
	require.Contains(t, c.ask("AUTH nobody wrong"), "-WRONGPASS")
	eventually(t, "the session is closed", func() bool { return len(d.backends()) == 0 })
	s.Sentinels[0].Kill9()
	c.do([]string{"SELECT 1", "SET k v"}, "+OK", "+OK")
}

func TestSessionsShareOneSentinelSubscriptionAndAllFollowAFailover(t *testing.T) {
	t.Parallel()
	s := testserver.StartSentinel(t)
	d := &Dialer{Options: throughSentinels(s.Addrs())}
	d.Options.ClientName = "shared"
	defer d.Close()
	var clients []*client
	for db := range 4 {
		clients = append(clients, dial(t, d, ""))
		clients[db].do([]string{fmt.Sprint("SELECT ", db), "GET k"}, "+OK", "$-1")
	}
	eventually(t, "one subscription", func() bool {
		n := 0
		for _, sentinel := range s.Sentinels {
			n += strings.Count(sentinel.Text("CLIENT", "LIST", "TYPE", "pubsub"), "name=shared")
		}
		return n == 1
	})
	primary, _ := s.Failover()
	_, port, _ := strings.Cut(primary.Addr(), ":")
	for _, c := range clients {
		eventually(t, "the session follows", func() bool { return strings.Contains(c.ask("INFO server"), "tcp_port:"+port) })
	}
}
