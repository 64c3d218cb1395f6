package vconn

import (
	"net"
	"strings"
	"testing"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestPublisherLeavesADemotedServer(t *testing.T) {
	for name, commands := range map[string][]string{
		"alone":          {"PUBLISH c m"},
		"after a script": {"EVAL return 0", "PUBLISH c m"},
		"transaction":    {"MULTI", "PUBLISH c m", "EXEC"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old, d := server(t, testserver.RedisOptions{})
			next := testserver.StartRedis(t, testserver.RedisOptions{})
			endpoint := relay.Start(t, old.Addr(), relay.Options{})
			c := dial(t, d, endpoint.Addr())
			c.ask("PING")
			host, port, _ := net.SplitHostPort(next.Addr())
			old.Text("REPLICAOF", host, port)
			endpoint.SetBackend(next.Addr())
			eventually(t, "a message reaches the primary", func() bool {
				c.send(commands...)
				for range commands {
					c.reply()
				}
				return strings.Contains(next.Text("INFO", "commandstats"), "cmdstat_publish")
			})
		})
	}
}
