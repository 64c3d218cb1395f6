package jobs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

// handshake succeeds only at the primary. Who joins does so before anything is sent again.
func (o *Options) handshake(_ context.Context, d *pool.Dial) error {
	requests := []wire.Request{wire.Hello{Secret: o.Secret}}
	if o.Member != nil {
		requests = append(requests, wire.Join{Member: *o.Member})
	}
	replies, err := exchange(d.Conn, requests)
	if errors.Is(err, io.EOF) && o.TLS == nil {
		return fmt.Errorf("%w (if the node uses TLS, write jobds://)", err)
	} else if err != nil {
		return err
	}
	w, err := wire.ReadWelcome(replies[0])
	if o.Member != nil && err == nil {
		err = wire.ReadOK(replies[1])
	}
	if err != nil {
		return refused(err)
	}
	d.Conn.Session = w
	if o.Member != nil && o.OnEvent != nil {
		d.Conn.Unread = append(wire.AppendEvent(nil, &wire.Event{Kind: wire.Gap}), d.Conn.Unread...)
	}
	return nil
}

// refused says what a refusal in the handshake means.
func refused(err error) error {
	r, ok := errors.AsType[*wire.Refusal](err)
	switch {
	case !ok:
		return fmt.Errorf("%w: %w", pool.ErrForeign, err)
	case r.Word.NotHere():
		return fmt.Errorf("%w: %w", cluster.ErrClusterNotReady, err)
	case r.Word == wire.NoAuth:
		return pool.Permanent(fmt.Errorf("the secret is wrong or missing (set ?secret-file=FILE in the URL): %w", err))
	case r.Word == wire.Invalid:
		return pool.Permanent(err)
	}
	return fmt.Errorf("%w: %w", pool.ErrForeign, err)
}

// exchange returns the replies. What else has come stays with the connection.
func exchange(c *pool.Conn, requests []wire.Request) (replies [][]byte, err error) {
	var b []byte
	for _, q := range requests {
		b = q.Append(b)
	}
	if _, err := c.Write(b); err != nil {
		return nil, err
	}
	scanner := resp.NewScanner(resp.Limits{})
	b = nil
	for len(replies) < len(requests) {
		n, _, kind, err := scanner.Next(b)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%w: %w", pool.ErrForeign, err)
		case n > 0 && kind == resp.Push:
			c.Unread = append(c.Unread, b[:n]...)
		case n > 0:
			replies = append(replies, b[:n:n])
		}
		if b = b[n:]; n > 0 {
			continue
		}
		b = slices.Grow(b, 4<<10)
		if n, err = c.Read(b[len(b):cap(b)]); n == 0 && err != nil {
			return nil, err
		}
		b = b[:len(b)+n]
	}
	c.Unread = append(c.Unread, b...)
	return replies, nil
}

// ask asks one node who is the primary.
func (o *Options) ask(ctx context.Context, addr string) (cluster.Role, error) {
	alone := *o
	alone.Member = nil
	po := alone.pool(nil)
	po.Addr, po.Logger = addr, nil
	p, err := pool.New(po)
	if err != nil {
		return cluster.Role{}, err
	}
	defer p.Close()
	c, err := p.Lease(ctx)
	if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Word.NotHere() {
		return cluster.Role{Master: r.Addr, Term: r.Term}, nil
	}
	if err != nil {
		return cluster.Role{}, err
	}
	defer p.Remove(c, nil)
	return cluster.Role{Primary: true, Term: c.Session.(wire.Welcome).Term}, nil
}
