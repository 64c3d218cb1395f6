package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// A load balancer can close the client's side of a connection and still deliver its requests to the
// server. The client must kill (fence) that connection on the server, or a late write could
// overwrite a newer one.
func TestFenceAfterPeerClose(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*relay.Link){
		"reset": func(l *relay.Link) { l.Reset(relay.Client) },
		"FIN":   func(l *relay.Link) { l.HalfClose(relay.Replies) },
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t, testserver.RedisOptions{})
			proxy, err := relay.New(s.Addr())
			require.NoError(t, err)
			defer proxy.Close()
			c := connect(t, Options{Addr: proxy.Addr()})
			id, err := do(t, c, NewCmd("CLIENT", "ID")).Int64()
			require.NoError(t, err)
			link := proxy.Each(func(l *relay.Link) { l.Freeze(relay.Requests) })[0]
			writes, old := c.Stats().Engine.Writes, newOutcome()
			lane := link.Lanes(relay.Requests)[0]
			before := lane.Accepted()
			require.NoError(t, c.Submit(bg, Set("k", "old").AllowReplay(), old))
			require.Eventually(t, func() bool { return lane.Accepted() > before && c.Stats().Engine.Writes > writes }, time.Minute, time.Millisecond)
			end(link)
			<-old.done
			require.NoError(t, old.err)
			do(t, c, Set("k", "new"))
			require.NotContains(t, "\n"+s.Text("CLIENT", "LIST"), fmt.Sprintf("\nid=%d ", id))
			link.Thaw(relay.Requests)
			<-link.Done()
			require.Equal(t, "new", s.Text("GET", "k"))
		})
	}
}

// A restarted server reuses client ids, so killing (fencing) an old connection by its id alone,
// without its address, could kill another client.
func TestNoFenceByIDAloneAfterReset(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">p", "~*", "+@all", "-client", "+client|id", "+client|kill")
	proxy, err := relay.New(s.Addr())
	require.NoError(t, err)
	defer proxy.Close()
	c := connect(t, Options{Addr: proxy.Addr(), Username: "u", Password: "p"})
	do(t, c, Get("k"))
	proxy.Each(func(l *relay.Link) { l.Reset(relay.BothSides) })
	do(t, c, Get("k"))
	require.NotContains(t, strings.ToLower(s.Text("INFO", "commandstats")), "client|kill")
	require.Equal(t, 1, c.Stats().Handshake.Downgraded)
}

// All clients of a Unix socket have one address, so a fence (a CLIENT KILL of the old connection)
// would hit whichever client now has the old id.
func TestNoFenceOnUnixSocket(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Unix: true})
	c := connect(t, Options{Network: "unix", Addr: s.UnixSocket()})
	conn, err := c.Lend(bg)
	require.NoError(t, err)
	require.NoError(t, conn.Do(bg, Get("k")))
	conn.lost = dial.ErrSurplus
	conn.Close()
	require.NoError(t, c.Blocking(bg, NewCmd("BLPOP", "q", "0.01")))
	require.NotContains(t, strings.ToLower(s.Text("INFO", "commandstats")), "client|kill")
	require.Equal(t, HandshakeStats{Downgraded: 1, Downgrades: 1}, c.Stats().Handshake)
}
