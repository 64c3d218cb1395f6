package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// counter is a load-test client that increments its own key.
type counter struct {
	key             string
	done, uncertain int          // numbers of successful and of UNCERTAIN replies
	last            string       // the last reply that was neither a success nor UNCERTAIN
	interrupted     *atomic.Bool // if not nil, set at the first UNCERTAIN reply
}

// add sends batches of INCR until ctx is done or the connection closes. It starts to read the
// replies once the begin channel is closed.
func (c *counter) add(ctx context.Context, conn net.Conn, batch int, begin <-chan struct{}) {
	defer conn.Close()
	request := strings.Repeat(fmt.Sprintf("*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n", len(c.key), c.key), batch)
	go func() {
		for ctx.Err() == nil {
			if _, err := io.WriteString(conn, request); err != nil {
				return
			}
		}
		_, _ = io.WriteString(conn, "QUIT\r\n")
	}()
	<-begin
	for r := bufio.NewReader(conn); ; {
		line, err := r.ReadString('\n')
		switch {
		case err != nil || line == "+OK\r\n":
			return
		case line[0] == ':':
			c.done++
		case strings.HasPrefix(line, "-UNCERTAIN "):
			c.uncertain++
			if c.interrupted != nil {
				c.interrupted.Store(true)
			}
		default:
			c.last = line
		}
	}
}

var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func durable(t *testing.T) *testserver.Redis {
	return testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
}

func TestNoCommandIsLostOrRepeatedWhenServerIsKilled(t *testing.T) {
	// Not parallel: its clients keep all cores busy.
	s := durable(t)
	socket, _ := start(t, s.Addr())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all sync.WaitGroup
	var interrupted atomic.Bool
	clients := make([]counter, 30)
	for i := range clients {
		clients[i].key, clients[i].interrupted = fmt.Sprint("n", i), &interrupted
		conn, _ := connect(t, socket)
		all.Go(func() { clients[i].add(ctx, conn, 1+i%3*20, closed) })
	}
	for kills := 0; kills < 3 || !interrupted.Load(); kills++ {
		require.Less(t, kills, 20, "nothing was under way when the server was killed")
		before := s.Int("GET", "n0")
		require.Eventually(t, func() bool { return s.Int("GET", "n0") > before+50 }, time.Minute, 10*time.Millisecond)
		s.Kill9()
		s.Restart()
	}
	cancel()
	all.Wait()
	for _, c := range clients {
		ran := s.Int("GET", c.key)
		require.Empty(t, c.last)
		require.GreaterOrEqual(t, ran, c.done, "lost")
		require.LessOrEqual(t, ran, c.done+c.uncertain, "ran twice")
	}
}

func TestSIGTERMUnderLoadDeliversEveryReply(t *testing.T) {
	// Not parallel: its clients keep all cores busy, and it changes lingerQuiet.
	usual := lingerQuiet
	lingerQuiet = time.Minute // a pause must not make the clients look silent
	t.Cleanup(func() { lingerQuiet = usual })

	s := testserver.StartRedis(t, testserver.RedisOptions{})
	address := testserver.FreeAddr(t)
	_, stop := start(t, s.Addr(), "--listen", address, "--drain", "5m")
	var all sync.WaitGroup
	clients := make([]counter, 4)
	late := make(chan struct{})
	for i := range clients {
		clients[i].key = fmt.Sprint("n", i)
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		begin := closed
		if i < 2 {
			begin = late
		}
		all.Go(func() { clients[i].add(t.Context(), conn, 1+i%2*2000, begin) })
	}
	require.Eventually(t, func() bool { return s.Int("GET", "n1") > 50000 }, time.Minute, 10*time.Millisecond)
	time.AfterFunc(100*time.Millisecond, func() { close(late) }) // two clients start reading late; the test must pass with any delay
	require.NoError(t, stop())
	all.Wait()
	for _, c := range clients {
		require.Equal(t, s.Int("GET", c.key), c.done, c.key)
	}
}
