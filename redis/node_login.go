package redis

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/login"
)

// loginServer implements login.Server for the connections of a node.
type loginServer struct{ *node }

// initLogin gives n its own login.Keeper, if it has Options.Login. It runs before the pools are made.
func (n *node) initLogin() {
	if source := n.options.logins; source != nil {
		n.dial.UseLogin(login.NewKeeper(source, loginServer{n}))
	}
}

func (s loginServer) Connected() bool { return s.pool.Stats().Open+s.leases.Conns.Stats().Open > 0 }

// Check logs in with t on a temporary connection, and selects the database.
func (s loginServer) Check(ctx context.Context, t *login.Token) error {
	addr := s.primary.Load()
	if addr == nil {
		return errors.New("redis: the primary is not known yet")
	}
	c := s.dial
	c.Login = nil
	c.Inspector = nil
	c.Pool.Logger = nil
	c.Pool.Credentials = func(context.Context) (username, password string, _ error) {
		username, password = t.Reveal()
		return username, password, nil
	}
	c.Handshake = dial.Handshake{Protocol: c.Handshake.Protocol, Types: c.Handshake.Types, LoginOnly: true}
	if s.dial.Handshake.Peer.Bare() {
		c.Handshake.Protocol = 2 // the server would disconnect on HELLO
	}
	_, err := dial.Ask(ctx, c, *addr, func(*struct{}) []dial.Step { return s.dial.Handshake.Database() })
	return err
}

func (s loginServer) Renew(within time.Duration) {
	s.pool.Renew(within)
	s.leases.Conns.Renew(within)
}
