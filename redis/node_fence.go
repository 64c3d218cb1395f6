package redis

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// killLost fences lost dedicated connections through the shared one, if that leads to their server.
// It implements poolhook.Killer.Kill.
func (n *node) killLost(ctx context.Context, lost []*pool.Conn) poolhook.KillResult {
	result, shared := poolhook.Killed, n.pool.latest.Load()
	var kills []fdengine.Command
	for _, conn := range lost {
		s, _ := conn.Session.(*Session)
		switch {
		case s == nil || !(*dial.Session)(s).Identifiable():
			result = poolhook.Unkillable
		case !sameServer(shared, conn):
			return poolhook.Failed
		default:
			kills = append(kills, dedicatedCmd{NewCmd("CLIENT", "KILL", "ID", s.ID, "ADDR", s.Addr).WithClass(fdengine.NoRetry).FailFast()})
		}
	}
	if len(kills) == 0 {
		return result
	}
	if n.pool.Stats().Open == 0 {
		return poolhook.Failed // this would take a dial too
	}
	errs := make([]error, len(kills))
	_ = n.engine.DoBatch(ctx, kills, errs)
	if !sameServer(n.pool.latest.Load(), shared) {
		return poolhook.Failed // the engine has reconnected, so another server may have answered
	}
	for _, err := range errs {
		if killDenied(err) {
			result = poolhook.Unkillable
		} else if err != nil {
			return poolhook.Failed
		}
	}
	return result
}

// killDenied reports whether err is an error reply to CLIENT KILL that a handshake would tolerate.
func killDenied(err error) bool {
	e, ok := errors.AsType[*ServerError](err)
	if !ok {
		return false
	}
	v := verdictOf(e, "")
	return v.Then == fdengine.Deliver && v.Conn == fdengine.Keep
}

// sameServer reports whether shared, which may be nil, leads to the server of conn. Without run ids
// it cannot tell a restarted server from its predecessor.
func sameServer(shared, conn *pool.Conn) bool {
	switch {
	case shared == nil || shared.Session == nil:
		return false
	case shared.ServerID != "" && conn.ServerID != "":
		return shared.ServerID == conn.ServerID
	}
	return serverBehind(shared) == serverBehind(conn)
}
