package main

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// noop is the command mn, which only gets a reply.
type noop struct{}

func (noop) Name() string { return "mn" }

func (noop) AppendRequest(dst []byte) ([]byte, error) { return append(dst, "mn\r\n"...), nil }

func (noop) DecodeReply(r fdengine.Reply) error {
	if string(r.Frame) != "MN\r\n" {
		return pool.ErrForeign
	}
	return nil
}

// exchange runs cmd on a connection that the caller has to itself.
func exchange(ctx context.Context, conn *pool.Conn, cmd fdengine.Command) error {
	_, err := fdengine.Exchange(ctx, conn, cmd, fdengine.ExchangeOptions{Protocol: protocol{}})
	if err == nil && len(conn.Unread) > 0 {
		return errors.New("memcached: unsolicited reply")
	}
	return err
}

// handshake checks a new connection with one round trip.
func handshake(ctx context.Context, d *pool.Dial) error { return exchange(ctx, d.Conn, noop{}) }

// client is an engine and its pool.
type client struct {
	*fdengine.Engine
	conns *pool.Pool
}

func newClient(o pool.Options) (*client, error) {
	if o.Handshake == nil {
		o.Handshake = handshake
	}
	conns, err := pool.New(o)
	if err != nil {
		return nil, err
	}
	e, err := fdengine.New(fdengine.Options{
		Leaser:   conns,
		Protocol: func() fdengine.Protocol { return protocol{} },
		Ping:     func() fdengine.Command { return noop{} },
	})
	if err != nil {
		return nil, errors.Join(err, conns.Close())
	}
	return &client{e, conns}, nil
}

func (c *client) Close() error { return errors.Join(c.Engine.Close(), c.conns.Close()) }
