package vconn

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/redis"
)

// A backend that never connected ends with its last virtual connection, and redis.Open ends at
// MaxOutage. Both would stop every dial that is slower than MaxOutage, so such a dial is left to
// finish for later clients.

// slowDialTime returns how long to keep a dial running for b, which has not connected. It is 0
// unless b has waited MaxOutage without a failed dial, and DialTimeout allows more.
func (b *backend) slowDialTime() time.Duration {
	o := &b.dialer.Options
	wait, limit := cmp.Or(o.Engine.MaxOutage, defaults.MaxOutage), cmp.Or(o.DialTimeout, defaults.DialTimeout)
	if limit < 0 {
		limit = dialctx.Fallback
	}
	if wait < 0 || wait >= limit || time.Since(b.created) < wait || b.dialError.Load() != nil {
		return 0
	}
	return limit
}

// modeProbe finds out in the background whether an address belongs to a cluster.
type modeProbe struct {
	cancel         context.CancelFunc
	done           chan struct{}
	found, cluster bool // valid once done is closed
}

// probeMode starts a modeProbe if err, the error of redis.Open with the options o, may be due to a
// slow dial. There is at most one probe for each address.
func (b *backend) probeMode(o redis.Options, err error) {
	d, limit := b.dialer, b.slowDialTime()
	if limit == 0 || !errors.Is(err, fdengine.ErrUnavailable) || errors.As(err, new(*redis.ServerError)) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.closed || d.mu.probes[b.session.addr] != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &modeProbe{cancel: cancel, done: make(chan struct{})}
	if d.mu.probes == nil {
		d.mu.probes = map[addr]*modeProbe{}
	}
	d.mu.probes[b.session.addr] = p
	go func() {
		defer close(p.done)
		defer cancel()
		o.Engine.MaxOutage = limit
		if client, err := redis.Open(ctx, o); err == nil {
			p.found, p.cluster = true, client.Engine() == nil
			discard(client)
		}
	}()
}

// takeMode removes the finished probe of a, if any, and returns its result.
func (d *Dialer) takeMode(a addr) (found, cluster bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.probes[a]
	if p == nil {
		return false, false
	}
	select {
	case <-p.done:
		delete(d.mu.probes, a)
		return p.found, p.cluster
	default:
		return false, false
	}
}
