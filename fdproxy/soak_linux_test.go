package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var (
	soakBinary  = flag.String("soak.fdproxy", "", "measure the resident memory of this `binary`, in place of the test's own heap")
	soakClients = flag.Int("soak.clients", 120, "number of clients")
	soakBursts  = flag.Int("soak.bursts", 1, "number of bursts")
)

// soakRig is the address of a running proxy, with a function that measures its memory in bytes.
type soakRig struct {
	network, addr string
	memory        func() int
}

func startSoak(t *testing.T, s *testserver.Redis) soakRig {
	if *soakBinary == "" {
		socket, _ := start(t, s.Addr())
		return soakRig{"unix", socket, func() int {
			runtime.GC()
			runtime.GC() // a second collection empties the sync.Pools
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return int(m.HeapAlloc)
		}}
	}
	p := testserver.Start(t, testserver.Spec{
		Binary: *soakBinary,
		Args: func(at testserver.Place) []string {
			return []string{"--to", "redis://" + s.Addr(), "--listen", fmt.Sprint("127.0.0.1:", at.Port)}
		},
		Ready: func(_ context.Context, at testserver.Ask) error {
			conn, err := net.Dial("tcp", at.Addr)
			if err != nil {
				return err
			}
			return conn.Close()
		},
	})
	return soakRig{"tcp", p.Addr(), func() (bytes int) {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.Pid()))
		_, err := fmt.Sscan(string(text), new(int), &bytes)
		assert.NoError(t, err)
		return bytes * os.Getpagesize()
	}}
}

// soakStep holds the requests to send, and a substring that occurs only in the last line of their
// replies.
type soakStep struct{ requests, last string }

func (s soakStep) run(conn net.Conn) error {
	_ = conn.SetDeadline(time.Now().Add(5 * time.Minute))
	if _, err := io.WriteString(conn, s.requests); err != nil {
		return err
	}
	for r := bufio.NewReader(conn); ; {
		switch line, err := r.ReadString('\n'); {
		case err != nil || strings.Contains(line, s.last):
			return err
		case line[0] == '-':
			return fmt.Errorf("error reply %s", line)
		}
	}
}

// runAll sends each client's requests and waits for the replies, for a thousand clients at a time.
// The step function returns the requests of the i-th client.
func runAll(t *testing.T, clients []net.Conn, step func(i int) soakStep) {
	var all sync.WaitGroup
	places := make(chan struct{}, 1000)
	for i, conn := range clients {
		places <- struct{}{}
		all.Go(func() {
			assert.NoError(t, step(i).run(conn))
			<-places
		})
	}
	all.Wait()
	require.False(t, t.Failed())
}

func TestSoakReturnsToItsStartingMemoryAndConnections(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	rig := startSoak(t, s)
	setOf := func(size int) string {
		return fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", size, strings.Repeat("x", size))
	}
	set, larger := setOf(50_000), setOf(300_000)
	// Each entry has the requests that put a connection into a state, such as an open MULTI or a
	// subscription, and those that end it. Each client idles in one such state before and after the
	// bursts of load. After a burst, it sends a large value in the same write as the requests that
	// enter the state.
	states := []struct{ enter, leave soakStep }{
		{soakStep{"ECHO in\r\n", "in"}, soakStep{"ECHO out\r\n", "out"}},
		{soakStep{"MULTI\r\nPING\r\n", "QUEUED"}, soakStep{"EXEC\r\n", "PONG"}},
		{soakStep{"ECHO in\r\n*2\r\n$4\r\nECHO\r\n$3\r\no", "in"}, soakStep{"ut\r\n", "out"}},
		{soakStep{"SUBSCRIBE c\r\n", ":1"}, soakStep{"RESET\r\n", "RESET"}},
		{soakStep{"ECHO in\r\nBLPOP l 0\r\n", "in"}, soakStep{"ECHO out\r\n", "out"}},
	}
	const subscribed = 3
	stateOf := func(i int) int { return i % len(states) }
	clients := make([]net.Conn, *soakClients/len(states)*len(states))
	each := len(clients) / len(states)
	for i := range clients {
		conn, err := net.Dial(rig.network, rig.addr)
		require.NoError(t, err)
		defer conn.Close()
		clients[i] = conn
	}
	gauge := func(name string) (n int) {
		_, rest, _ := strings.Cut(s.Text("INFO", "clients"), name+":")
		_, _ = fmt.Sscan(rest, &n)
		return n
	}
	enter := func(first string) {
		runAll(t, clients, func(i int) soakStep {
			return soakStep{first + states[stateOf(i)].enter.requests, states[stateOf(i)].enter.last}
		})
		require.Eventually(t, func() bool { return gauge("blocked_clients") == each }, time.Minute, 10*time.Millisecond)
	}
	enter("")
	memory, connections := rig.memory(), gauge("connected_clients")
	t.Logf("start: %d clients, %d KB, %d server connections", len(clients), memory>>10, connections)

	for range *soakBursts {
		s.Int(append([]string{"RPUSH", "l"}, strings.Fields(strings.Repeat("x ", each))...)...)
		runAll(t, clients, func(i int) soakStep { return states[stateOf(i)].leave })
		runAll(t, clients, func(i int) soakStep {
			if i%50 == 0 {
				return soakStep{larger + "GET k\r\nECHO done\r\n", "done"}
			}
			return soakStep{set + "GET k\r\nECHO done\r\n", "done"}
		})
		runAll(t, clients, func(int) soakStep { return soakStep{"BLPOP none 0.5\r\n", "*-1"} })
		enter(set)
		s.Int("PUBLISH", "c", strings.Repeat("x", 200_000)+"heard")
		for i, conn := range clients {
			if stateOf(i) == subscribed {
				require.NoError(t, soakStep{"", "heard"}.run(conn))
			}
		}
		t.Logf("burst: %d KB, %d server connections", rig.memory()>>10, gauge("connected_clients"))
	}

	began := time.Now()
	allowed := memory + 500<<10 + len(clients)*4<<10 // allowance for the shared connection's buffers and a small buffer per client
	if *soakBinary != "" {
		allowed += len(clients) * 4 << 10 // resident memory includes stacks, which shrink only when mostly unused
	}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.LessOrEqual(c, gauge("connected_clients"), connections)
		assert.LessOrEqual(c, rig.memory(), allowed)
	}, time.Minute, 200*time.Millisecond)
	t.Logf("after %.0f s: %d KB, %d server connections", time.Since(began).Seconds(), rig.memory()>>10, gauge("connected_clients"))
}
