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

// The old master keeps its connection and accepts each message, so only its view of the cluster reveals the change.
func TestClusterPublisherFollowsItsSlotBeforeThePoll(t *testing.T) {
	for name, denied := range map[string]bool{"with CLUSTER INFO": false, "without": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var network memnet.Network
				var master, heard, maps atomic.Int32
				nodes := []string{"a", "b"}
				answer := func(node int32, req scripted.Request) scripted.Action {
					switch command := strings.Join(req.Args, " "); {
					case command == "CLUSTER MYID":
						return scripted.Action{Reply: scripted.AppendBulk(nil, nodes[node])}
					case command == "CLUSTER SLOTS":
						maps.Add(1)
						const entry = "*3\r\n$1\r\n%s\r\n:1\r\n$1\r\n%[1]s\r\n"
						i := master.Load()
						return scripted.Reply("*1\r\n*4\r\n:0\r\n:16383\r\n" + fmt.Sprintf(entry, nodes[i]) + fmt.Sprintf(entry, nodes[1-i]))
					case command == "CLUSTER INFO" && denied:
						return scripted.Refuse("NOPERM no")
					case command == "CLUSTER INFO":
						return scripted.Action{Reply: scripted.AppendBulk(nil, fmt.Sprintf("cluster_current_epoch:%d\r\n", master.Load()))}
					case req.Verb() == "PUBLISH":
						if node == master.Load() {
							heard.Add(1)
						}
						return scripted.Reply(":0\r\n")
					}
					return answerAs(node == master.Load(), req)
				}
				for i, node := range nodes {
					serveScript(t, &network, node+":1", func(req scripted.Request) scripted.Action { return answer(int32(i), req) })
				}

				c := openFakeCluster(t, Options{Addr: "a:1", DialFunc: network.Dial})
				publishForFiveSeconds := func() {
					heard.Store(0)
					maps.Store(0)
					for range 5 {
						do(t, c, Publish("news", "message"))
						time.Sleep(time.Second)
					}
				}

				publishForFiveSeconds()
				publishForFiveSeconds()
				require.EqualValues(t, 5, heard.Load())
				require.Equal(t, denied, maps.Load() > 0, "the slot map serves only where CLUSTER INFO is denied")

				master.Store(1)
				publishForFiveSeconds()
				publishForFiveSeconds()
				require.EqualValues(t, 5, heard.Load())
			})
		})
	}
}
