package differential

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// callers is how many goroutines send generated commands at the same time.
const callers = 4

// Thresholds for the number of commands in a run. In a run of at least minForReplyKinds commands,
// the common kinds of reply must occur. In one of at least minForAllTemplates, every command
// template must be used.
const (
	minForReplyKinds   = 2_000
	minForAllTemplates = 20_000
)

// serverArgs are redis-server flags that set small size limits, so that values often change their
// internal encoding.
var serverArgs = []string{
	"--hash-max-listpack-entries", "24", "--zset-max-listpack-entries", "24", "--set-max-intset-entries", "24",
	"--list-max-listpack-size", "16", "--stream-node-max-entries", "10",
}

func TestPipelinedRepliesMatchGoRedisInRESP2(t *testing.T) { compareRedis(t, 2) }

func TestPipelinedRepliesMatchGoRedisInRESP3(t *testing.T) { compareRedis(t, 3) }

func compareRedis(t *testing.T, version int) {
	used := map[string]int{}
	programs := make([]*program, callers)
	for i := range programs {
		programs[i] = generateProgram(*seed, i, version, (*commands+callers-1)/callers, used)
	}
	first := testserver.StartRedis(t, testserver.RedisOptions{Args: serverArgs})
	second := testserver.StartRedis(t, testserver.RedisOptions{Args: serverArgs})

	c := dial(t, redis.Options{Addr: first.Addr(), Protocol: version})
	got := runOurs(t, c, programs)
	requireHealthy(t, c)
	want := runTheirs(t, second.Addr(), version, programs)

	diffs := differences(programs, got, want)
	require.Empty(t, diffs, "seed %d, %d commands: %d differ", *seed, *commands, len(diffs))
	requireSameData(t, first, second)
	requireVaried(t, got, used)
}

// dial returns a client that is closed when the test finishes.
func dial(t *testing.T, o redis.Options) *redis.Client {
	o.Engine.ReadTimeout, o.Engine.WriteTimeout = ioTimeout, ioTimeout
	c, err := redis.New(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, c.Close())
		<-c.Done()
	})
	return c
}

// differences describes each generated command whose outcomes in got and want differ, in the order
// in which each caller sent them.
func differences(programs []*program, got, want [][]string) (out []string) {
	for i, p := range programs {
		for _, pc := range p.segments {
			for j := range pc.ops {
				at := pc.first + j
				if g, w := got[i][at], want[i][at]; g != w {
					out = append(out, fmt.Sprintf("caller %d, command %d, manner %d: %s\n  fullduplex %s\n  go-redis   %s",
						p.caller, at, pc.mode, pc.ops[j].String(), g, w))
				}
			}
		}
	}
	return out
}

// requireVaried checks the run's coverage: every command template was used, and each kind of reply
// occurred often enough. Short runs skip some or all checks.
func requireVaried(t *testing.T, results [][]string, used map[string]int) {
	if *commands < minForReplyKinds {
		t.Logf("%d commands are too few to expect of each kind", *commands)
		return
	}
	if *commands >= minForAllTemplates {
		for _, rows := range append(slices.Clone(families), blockingRows) {
			for _, r := range rows {
				require.NotZero(t, used[r.text], "%s", r.text)
			}
		}
	}
	count := map[string]int{}
	total := 0
	for _, result := range results {
		total += len(result)
		for _, r := range result {
			switch {
			case strings.HasPrefix(r, "-"), strings.HasPrefix(r, `"-`):
				count["error"]++
			case r == "nil", r == `"$-1\r\n"`, r == `"_\r\n"`, r == `"*-1\r\n"`:
				count["null"]++
			case strings.HasPrefix(r, "discarded: "):
				count["discarded"]++
			case strings.Contains(r, " bytes, "), strings.Contains(r, " characters, "):
				count["long"]++
			}
		}
	}
	t.Log(count)
	for kind, percent := range map[string]int{"error": 5, "null": 2, "long": 1} {
		require.Greater(t, count[kind]*100, total*percent, "%s", kind)
	}
	require.Less(t, count["error"], total/2)
	if *commands >= minForAllTemplates {
		require.NotZero(t, count["discarded"])
	}
}

// requireSameData checks that both servers hold the same data.
func requireSameData(t *testing.T, a, b *testserver.Redis) {
	keys := keyByKey(t, a)
	require.Equal(t, keys, keyByKey(t, b))
	if *commands >= minForReplyKinds {
		require.NotEmpty(t, keys)
	}
	require.Equal(t, a.Text("DEBUG", "DIGEST"), b.Text("DEBUG", "DIGEST"))
}

// keyByKey describes each key of a server by its database, type, encoding and value digest. For a
// stream it adds the XINFO output, which the digest does not cover.
func keyByKey(t *testing.T, s *testserver.Redis) map[string]string {
	w := s.Witness()
	ask := func(args ...string) any {
		v, err := w.Do(args...)
		if err != nil {
			return err.Error()
		}
		return v
	}
	out := map[string]string{}
	for _, db := range []string{"0", "1"} {
		require.Equal(t, "OK", ask("SELECT", db))
		keys, ok := ask("KEYS", "*").([]any)
		require.True(t, ok)
		for _, k := range keys {
			key := k.(string)
			text := fmt.Sprint(ask("TYPE", key), ask("OBJECT", "ENCODING", key), ask("DEBUG", "DIGEST-VALUE", key))
			if ask("TYPE", key) == "stream" {
				text += fmt.Sprint(ask("XINFO", "GROUPS", key), ask("XINFO", "STREAM", key))
			}
			out[db+" "+key] = text
		}
	}
	return out
}
