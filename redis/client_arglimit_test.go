package redis

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/arglimit"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// ElastiCache Serverless looks like that, also to a client that takes it for a single server.
func TestOnlyAClusterWithoutClientIDHasAnArgumentLimit(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, c := range []struct {
		mode  string
		hasID bool
		limit int
	}{{"cluster", false, arglimit.Narrow}, {"cluster", true, arglimit.None}, {"standalone", false, arglimit.None}} {
		client := connect(t, Options{Addr: interpose.Start(t, s.Addr(), func(req interpose.Request) string {
			switch {
			case req.Words[0] == "HELLO":
				req.Run()
				return fmt.Sprintf("%%2\r\n+proto\r\n:3\r\n+mode\r\n+%s\r\n", c.mode)
			case !c.hasID && slices.Equal(req.Words, []string{"CLIENT", "ID"}):
				return "-ERR unknown subcommand\r\n"
			}
			return req.Run()
		})})
		require.NoError(t, client.Ping(bg))
		require.Equal(t, c.limit, arglimit.Of(client), "%+v", c)
	}
}
