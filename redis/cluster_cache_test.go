package redis

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The old master keeps its connection, answers PING and sends no invalidation, as while it awaits a full
// resynchronization. Each master's value is its name.
func TestClusterCacheLeavesADemotedMasterWithinItsBound(t *testing.T) {
	const pingEvery, readTimeout = 200 * time.Millisecond, 5 * time.Second
	const bound = pingEvery + readTimeout + 2*time.Second
	for name, test := range map[string]struct {
		readEvery time.Duration
		staleMap  bool // CLUSTER SLOTS lists the old master until a read has been redirected
	}{
		"a busy reader":    {readEvery: 100 * time.Millisecond},
		"an idle reader":   {readEvery: bound},
		"a stale slot map": {readEvery: 100 * time.Millisecond, staleMap: true},
	} {
		readEvery := test.readEvery
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var network memnet.Network
				var master atomic.Int32
				var redirected atomic.Bool
				nodes := []string{"a", "b"}
				for i, node := range nodes {
					inTx := false
					serveScript(t, &network, node+":1", func(req scripted.Request) scripted.Action {
						now := master.Load()
						command, isMaster := strings.Join(req.Args, " "), now == int32(i)
						switch {
						case command == "CLUSTER MYID":
							return scripted.Action{Reply: scripted.AppendBulk(nil, node)}
						case command == "CLUSTER SLOTS":
							if test.staleMap && !redirected.Load() {
								now = 0
							}
							const entry = "*3\r\n$1\r\n%s\r\n:1\r\n$1\r\n%[1]s\r\n"
							return scripted.Reply("*1\r\n*4\r\n:0\r\n:16383\r\n" + fmt.Sprintf(entry, nodes[now]) + fmt.Sprintf(entry, nodes[1-now]))
						case command == "MULTI", strings.HasPrefix(command, "CLIENT CACHING"), strings.HasPrefix(command, "CLIENT TRACKING"):
							inTx = command == "MULTI"
							return scripted.Reply("+OK\r\n")
						case command == "EXEC" && isMaster:
							inTx = false
							return scripted.Reply("*2\r\n$1\r\n" + node + "\r\n:-1\r\n")
						case command == "EXEC":
							inTx = false
							return scripted.Refuse("EXECABORT Transaction discarded because of previous errors.")
						case command != "GET k" && command != "PTTL k":
							return answerAs(isMaster, req)
						case !isMaster:
							redirected.Store(true)
							return scripted.Refuse("MOVED 7629 " + nodes[now] + ":1")
						case inTx:
							return scripted.Reply("+QUEUED\r\n")
						}
						return scripted.Action{Reply: scripted.AppendBulk(nil, node)}
					})
				}

				o := Options{Addr: "a:1", DialFunc: network.Dial, CacheBytes: 1 << 20}
				o.Engine.PingEvery, o.Engine.ReadTimeout = pingEvery, readTimeout
				c := openFakeCluster(t, o)
				readFor := func(d time.Duration) (last string) {
					for end := time.Now().Add(d); time.Now().Before(end); {
						time.Sleep(readEvery)
						value, err := c.WithCache(time.Hour).Get(bg, "k")
						require.NoError(t, err)
						last = value
					}
					return last
				}

				require.Equal(t, "a", readFor(3*bound))
				if readEvery < bound {
					require.EqualValues(t, 1, c.Stats().Cache.Misses)
				}
				time.Sleep(time.Millisecond)
				master.Store(1)
				require.Equal(t, "b", readFor(max(readEvery, rolePollEvery+2*pingEvery)))
			})
		})
	}
}
