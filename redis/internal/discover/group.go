package discover

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// Group is the Sentinel discovery that the clients of one master share. The Sentinels, master and
// epoch that it has learned outlive any single client. All members must have the same Sentinel
// settings; their logins at the master may differ.
type Group struct {
	// DialFunc connects to the Sentinels. It replaces the members' own dial functions.
	DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

	mu struct {
		sync.Mutex
		finder  Finder    // shared by all clients of the group; nil before the first Join
		members []*member // clients that have called Find, oldest first
	}
}

// Join is like NewSentinels, but shares the discovery with the other members of g. With a nil Group
// the client gets its own discovery.
func (g *Group) Join(c dial.Config, s Sentinels, addrs []string, moved func(addr string)) Finder {
	if g == nil {
		return NewSentinels(c, s, addrs, moved)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.finder == nil {
		s.Dial.Pool.DialFunc = g.DialFunc
		g.mu.finder = s.finder(addrs, g.role, g.moved)
	}
	return &member{Finder: g.mu.finder, group: g, dial: c, moved: moved, done: make(chan struct{})}
}

// Close stops the discovery and waits for its goroutines. No client may join afterwards.
func (g *Group) Close() {
	g.mu.Lock()
	finder := g.mu.finder
	g.mu.Unlock()
	if finder != nil {
		finder.Close()
		<-finder.Done()
	}
}

func (g *Group) members() []*member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.mu.members)
}

func (g *Group) moved(addr string) {
	for _, m := range g.members() {
		m.moved(addr)
	}
}

var errNoMember = errors.New("redis: no client has a login with which to ask for the role")

// role asks a server for its role, trying the credentials of each client in the group until the
// server accepts one.
func (g *Group) role(ctx context.Context, addr string) (role cluster.Role, err error) {
	err = errNoMember
	for _, m := range g.members() {
		if role, err = Role(ctx, m.dial, addr); m.dial.Handshake.Types.ReplyOf(err) == nil {
			break
		}
	}
	return role, err
}

// member is one client's handle on the Finder of its group.
type member struct {
	Finder
	group *Group
	dial  dial.Config
	moved func(addr string)

	enlist sync.Once
	done   chan struct{}
}

// Find implements Finder. The first call also registers the member for failover notifications. Join
// cannot do that, because the client is not yet ready to handle them.
func (m *member) Find(ctx context.Context, failed bool) (string, error) {
	m.enlist.Do(func() {
		m.group.mu.Lock()
		defer m.group.mu.Unlock()
		m.group.mu.members = append(m.group.mu.members, m)
	})
	return m.Finder.Find(ctx, failed)
}

// Close leaves the group, and must be called once. The member's failover callback may still be
// running when it returns.
func (m *member) Close() {
	m.enlist.Do(func() {})
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.group.mu.members = slices.DeleteFunc(m.group.mu.members, func(other *member) bool { return other == m })
	close(m.done)
}

func (m *member) Done() <-chan struct{} { return m.done }
