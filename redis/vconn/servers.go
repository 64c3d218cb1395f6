package vconn

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// serverID identifies the server behind a real connection. The address alone is not enough: a load
// balancer can put several servers behind one address, or one server behind several. The zero value
// means no connection.
type serverID struct {
	dialed, remote string // the name that was dialed, and the address that it led to
	local          string // laddr in CLIENT INFO; empty if that is denied
	runID          string // run_id in INFO; empty if it was denied or not needed
}

// sameServer reports whether two connections reach the same server, by the best evidence that both
// have. It does not always detect a restart, so the connections must be open at the same time or
// follow each other at once.
func sameServer(a, b serverID) bool {
	switch {
	case a.dialed != b.dialed:
		return false
	case a.runID != "" && b.runID != "":
		return a.runID == b.runID
	case a.local != "" && b.local != "":
		return a.local == b.local
	}
	return a.remote == b.remote
}

// addressesOf returns the serverID of a connection without its runID.
func addressesOf(conn net.Conn) serverID {
	id := serverID{remote: fmt.Sprint(conn.RemoteAddr())}
	if pooled, ok := conn.(*pool.Conn); ok {
		id.dialed = pooled.Addr()
	}
	_, id.local, _ = strings.Cut(strings.TrimPrefix(serverSession(conn).Server, id.remote), " ")
	return id
}

// serverLog records the servers that the connections of one shared Redis client have reached.
type serverLog struct {
	mu struct {
		sync.Mutex
		byRemote map[string]serverID // server of the latest shared connection, by remote address
		byDialed map[string]serverID // server of the latest shared connection, by dialed address
		runIDs   map[serverID]string // each server's run_id, keyed by its serverID without the runID field
		switches uint64              // number of shared connections that reached a different server than their predecessor
	}
}

// note records the server of a new connection. It asks for the run_id only if the dialed name may
// have several addresses. It skips a dedicated connection whose addresses match those of the shared
// connection.
func (l *serverLog) note(ctx context.Context, c *redis.Conn, shared bool) {
	conn, _ := c.NetConn()
	addresses := addressesOf(conn)
	l.mu.Lock()
	usual := l.mu.byDialed[addresses.dialed]
	l.mu.Unlock()
	if usual.runID = ""; !shared && usual == addresses {
		return
	}
	id := addresses
	if x := single("INFO", "server"); id.local != "" && id.remote != id.dialed && c.Do(ctx, x) == nil {
		id.runID = discover.InfoValue(x.reply, "run_id")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.runIDs == nil {
		l.mu.byRemote, l.mu.byDialed, l.mu.runIDs = map[string]serverID{}, map[string]serverID{}, map[serverID]string{}
	}
	if l.mu.runIDs[addresses] = id.runID; !shared {
		return
	}
	if last, ok := l.mu.byDialed[id.dialed]; ok && !sameServer(last, id) {
		l.mu.switches++
	}
	l.mu.byRemote[id.remote], l.mu.byDialed[id.dialed] = id, id
}

// ofLink returns the server of a dedicated connection.
func (l *serverLog) ofLink(conn net.Conn) serverID {
	id := addressesOf(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	id.runID = l.mu.runIDs[id]
	return id
}

// ofShared returns the server of the shared connection with the given remote address.
func (l *serverLog) ofShared(remote string) serverID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.byRemote[remote]
}

func (l *serverLog) switches() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.switches
}
