package relay

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// dialEcho connects through g to a new server that returns what it receives.
func dialEcho(t *testing.T, g *Group) net.Conn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()

	client, err := g.DialContext(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	require.NoError(t, client.SetDeadline(time.Now().Add(waitTimeout)))

	server, err := l.Accept()
	require.NoError(t, err)
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, server)
	}()
	return client
}

func TestTripsCountsTheLongestChain(t *testing.T) {
	// In a script, a small letter sends to that server and a capital receives from it. A dot pauses.
	for name, row := range map[string]struct {
		script     string
		size, want int
	}{
		"one by one":          {"aAaAaA", 1, 3},
		"pipeline":            {"aaaAAA", 1, 1},
		"slow pipeline":       {"a.a.aAAA", 1, 1},
		"large pipeline":      {"aaAA", 1 << 20, 1},
		"pauses":              {".aA..aA.", 1, 2},
		"window of two":       {"aaAaAaAaAaAA", 1, 3},
		"servers in parallel": {"abABabAB", 1, 2},
		"servers in turn":     {"aAbBaAbB", 1, 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var trips Trips
			g := StartGroup(t, Options{OnLink: trips.Watch})
			text := strings.Repeat("x", row.size)

			got := trips.AtMost(t, row.want, func() func() {
				early := dialEcho(t, g)
				send(t, early, "uncounted")
				receive(t, early, "uncounted")

				return func() {
					conns := []net.Conn{early, dialEcho(t, g)}
					for _, step := range row.script {
						switch step {
						case 'a', 'b':
							send(t, conns[step-'a'], text)
						case 'A', 'B':
							receive(t, conns[step-'A'], text)
						default:
							time.Sleep(2 * shortestRound)
						}
					}
				}
			})
			require.Equal(t, row.want, got)
		})
	}
}

func TestTripsCountsBeyondTheLimit(t *testing.T) {
	var trips Trips
	c := dialEcho(t, StartGroup(t, Options{OnLink: trips.Watch}))

	require.Equal(t, 50, trips.count(shortestRound, 2, func() {
		for range 50 {
			send(t, c, "x")
			receive(t, c, "x")
		}
	}))
}

func TestTripsDeliversTheEndOfAStream(t *testing.T) {
	var trips Trips
	c := dialEcho(t, StartGroup(t, Options{OnLink: trips.Watch}))

	require.Equal(t, 1, trips.count(shortestRound, 1, func() {
		send(t, c, "x")
		require.NoError(t, c.(*net.TCPConn).CloseWrite())
		receiveThenEOF(t, c, "x")
	}))
}
