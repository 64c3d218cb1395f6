package redis

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

const (
	slowRoundTrip = 20 * time.Millisecond
	timePerWord   = 20 * time.Microsecond
	cutEvery      = 7 // requests
)

// slowLink passes the requests of a scripted server to a real one. A bubble's clock stands still during
// that exchange, so the client sees only the delays above, whatever the machine's speed.
type slowLink struct {
	t *testing.T

	mu struct {
		sync.Mutex
		conn     net.Conn
		requests int
	}
}

// dialSlowLink connects to the real server, and logs in as the user "app".
func dialSlowLink(t *testing.T, addr string) *slowLink {
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	l := &slowLink{t: t}
	l.mu.conn = conn
	require.Equal(t, "+OK\r\n", string(l.forward(nil, scripted.Request{Args: []string{"AUTH", "app", "secret"}}).Reply))
	return l
}

func (l *slowLink) forward(_ *scripted.ServerConn, r scripted.Request) scripted.Action {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.requests++
	a := scripted.Action{Delay: slowRoundTrip + time.Duration(len(r.Args))*timePerWord, DropAfter: l.mu.requests%cutEvery == 0}
	_, err := l.mu.conn.Write(scripted.AppendRequest(nil, r.Args...))
	scanner, piece := resp.NewScanner(resp.Limits{}), make([]byte, 4096)
	for size := 0; size == 0 && err == nil; {
		var n int
		if n, err = l.mu.conn.Read(piece); err == nil {
			a.Reply = append(a.Reply, piece[:n]...)
			size, _, _, err = scanner.Next(a.Reply)
		}
	}
	assert.NoError(l.t, err)
	return a
}

// Only the option lets batches grow, and only to what the server runs in 10 ms. Each call keeps its
// place and its own result, also if the connection is cut.
func TestBatchesGrowOnASlowLinkOnlyIfAsked(t *testing.T) {
	t.Parallel()
	const fitting = int(10 * time.Millisecond / timePerWord)
	jobs := sized(40, 100) * lane.MaxCalls
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~jobs*", "+eval", "+get", "+set", "+pexpire", "+rpush")
	script := NewScript("BATCH.size = (BATCH.size or 0) + 1 return redis.call('RPUSH', KEYS[1], ARGV[1]) .. ' ' .. BATCH.size")
	for _, grow := range []bool{false, true} {
		s.Text("FLUSHALL")
		var places []int // of each job within its batch
		bubble(t, scripted.Options{Script: dialSlowLink(t, s.Addr()).forward}, Options{}, func(t *testing.T, r *rig) {
			p, err := NewScriptProducer(r.Client, script, ProducerOptions{Key: "jobs", Lanes: 1, GrowBatches: grow})
			require.NoError(t, err)
			for i := range jobs {
				require.NoError(t, p.RunAsync(bg, func(reply Reply, err error) {
					assert.NoError(t, err)
					var length, place int
					text, _ := reply.Text()
					_, _ = fmt.Sscan(text, &length, &place)
					assert.Equal(t, i+1, length)
					places = append(places, place)
				}, []string{"jobs"}, strconv.Itoa(i)))
			}
			require.NoError(t, second(p.Shutdown(bg)))
			require.NotZero(t, p.Stats().Deduplicated)
		})
		require.Len(t, places, jobs)
		require.Equal(t, jobs, s.Int("LLEN", "jobs"))
		if grow {
			// The jobs were queued in groups of the usual size, and a batch takes only whole groups.
			require.GreaterOrEqual(t, slices.Max(places), fitting-lane.MaxCalls)
			require.LessOrEqual(t, slices.Max(places), fitting)
		} else {
			require.Equal(t, lane.MaxCalls, slices.Max(places))
		}
	}
}
