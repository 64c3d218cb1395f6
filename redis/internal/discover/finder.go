// Package discover asks Redis servers and Sentinels for roles, modes and slots, on connections of
// its own. It only reports their answers; package cluster and the client act on them.
package discover

import (
	"context"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// Finder locates the primary. Each dial calls Find, and Refresh requests a check in the background.
type Finder interface {
	Find(ctx context.Context, failed bool) (addr string, err error)
	Refresh() // requests a background check of which server is the primary
	Close()
	Done() <-chan struct{}
}

// NewPrimaries returns a Finder that asks each of addrs for its role. It calls the moved function
// with the address of a new primary that it finds outside a dial.
func NewPrimaries(c dial.Config, addrs []string, moved func(addr string)) *Primaries {
	addrs, _ = cluster.ParseAddrs(addrs, 6379)
	p := &Primaries{replica: map[string]*atomic.Bool{}}
	for _, addr := range addrs {
		p.replica[addr] = new(atomic.Bool)
	}
	ask := func(ctx context.Context, addr string) (cluster.Role, error) {
		p.replica[addr].Store(false)
		role, err := Role(ctx, c, addr)
		if err == nil {
			p.replica[addr].Store(!role.Primary)
		}
		return role, err
	}
	p.Finder = cluster.NewMasters(cluster.MastersOptions{Addrs: addrs, Map: c.Map, Ask: ask, Moved: moved})
	return p
}

// Primaries is the Finder for a list of servers.
type Primaries struct {
	Finder
	replica map[string]*atomic.Bool // for each listed address; the map itself never changes
}

// Lists reports whether addr is one of the listed addresses.
func (p *Primaries) Lists(addr string) bool { return p.replica[addr] != nil }

// IsReplica reports whether the server at addr has answered the latest query, and is no primary.
func (p *Primaries) IsReplica(addr string) bool {
	answer := p.replica[addr]
	return answer != nil && answer.Load()
}

// NewSentinels returns a Finder that asks the Sentinels at addrs. c configures connections to the
// servers that they name. It calls the moved function with the address of a new primary that it
// finds outside a dial.
func NewSentinels(c dial.Config, s Sentinels, addrs []string, moved func(addr string)) Finder {
	return s.finder(addrs, roleAsker(c), moved)
}

func (o Sentinels) finder(addrs []string, role func(context.Context, string) (cluster.Role, error), moved func(addr string)) Finder {
	addrs, _ = cluster.ParseAddrs(addrs, 26379)
	return cluster.NewSentinel(cluster.SentinelOptions{Sentinels: addrs, Map: o.Dial.Map, Ask: o.ask, Listen: o.listen, Role: role, Moved: moved})
}

func roleAsker(c dial.Config) func(context.Context, string) (cluster.Role, error) {
	return func(ctx context.Context, addr string) (cluster.Role, error) { return Role(ctx, c, addr) }
}
