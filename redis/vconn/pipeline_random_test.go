package vconn

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// In these commands, # stands for a hash tag. Some have replies that look like refusals.
var (
	validInPipeline = []string{
		"RPUSH #list a", "LPOP #list", "LRANGE #list 0 2", "INCR #list", "INCR #n", "GET #n", "DEL #list #text",
		"SET #text -LOADING", "APPEND #text !", "GET #text", "PING", "ECHO -TRYAGAIN", "PUBLISH #news x",
		"EVAL return(redis.call('RPUSH',KEYS[1],'b')) 1 #list",
		`EVAL redis.call('INCR',KEYS[1]);return{err='BUSY\032script'} 1 #n`,
	}
	invalidInPipeline = []string{"GET", "RPUSH #list", "HSET #denied f v", "UNKNOWN #list", "EVALSHA " + digest("absent") + " 1 #list"}
)

// statelessPipeline returns random commands and, if asked, whole transactions.
func statelessPipeline(random *rand.Rand, transactions bool) (commands []string) {
	mistakes := random.IntN(2) == 0
	add := func(tag string) {
		choices := validInPipeline
		if mistakes && random.IntN(15) == 0 {
			choices = invalidInPipeline
		}
		commands = append(commands, strings.ReplaceAll(choices[random.IntN(len(choices))], "#", tag))
	}

	for range 2 + random.IntN(100) {
		tag := fmt.Sprintf("{%d}", random.IntN(3))
		if !transactions || random.IntN(4) > 0 {
			add(tag)
			continue
		}

		commands = append(commands, "MULTI")
		for range random.IntN(4) {
			add(tag)
		}
		end := "EXEC"
		if !mistakes && random.IntN(8) == 0 { // the server never sees the mistakes of a discarded transaction
			end = "DISCARD"
		}
		commands = append(commands, end)
	}
	return commands
}

func TestRandomPipelinesGetTheServersOwnReplies(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]testserver.RedisOptions{
		"server":       {},
		"output limit": {Args: []string{"--client-output-buffer-limit", "normal", "64mb", "0", "0"}},
		"cluster":      {Cluster: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, d := server(t, o)
			d.FindCluster = true
			control := testserver.StartRedis(t, o)

			for seed, phase := range []struct {
				login, multi, maxmemory string
				transactions            bool
			}{
				{"AUTH app pw", "+multi", "0", true},
				{"HELLO 3 AUTH app pw", "+multi", "0", true},
				{"AUTH app pw", "-multi", "0", false},
				{"AUTH app pw", "+multi", "1", false},
			} {
				for _, each := range []*testserver.Redis{s, control} {
					each.Text("ACL", "SETUSER", "app", "on", ">pw", "allkeys", "allchannels", "+@all", "-hset", phase.multi)
					each.Text("CONFIG", "SET", "maxmemory", phase.maxmemory)
				}
				virtual := dial(t, d, s.Addr())
				direct := dialDirect(t, control)
				for _, c := range []*client{virtual, direct} {
					require.NoError(t, c.conn.SetDeadline(time.Now().Add(time.Minute)))
					require.NotRegexp(t, "^-", c.ask(phase.login))
				}

				random := rand.New(rand.NewPCG(uint64(seed), 0))
				for range tally.Count(5, 20) {
					commands := statelessPipeline(random, phase.transactions)
					virtual.send(commands...)
					direct.send(commands...)
					for i := range commands {
						if want, got := direct.reply(), virtual.reply(); want != got {
							require.Equal(t, want, got, "%v: the last of %q", phase, commands[:i+1])
						}
					}
				}
			}
		})
	}
}
