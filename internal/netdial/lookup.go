package netdial

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"sync"
	"time"
)

const (
	shareFor    = 250 * time.Millisecond // how long the result of a lookup serves every dial
	slowAfter   = 500 * time.Millisecond // how long discovery waits before it uses an earlier answer
	keepFor     = time.Minute            // the greatest age of that answer
	repeatAfter = time.Second            // how long a lookup may take before a new dial asks again, in case the query was lost
	lookupLimit = time.Minute            // allows for a dead name server at each entry of a search list
)

type question struct{ network, host string }

// history holds the lookups of one question. It is guarded by the Dialer's lock.
type history struct {
	latest   *lookup
	answered *lookup // the last that succeeded; nil if there is none, or if the name has since vanished
}

// lookup takes the first result of one or more calls of the resolver. Its fields are set under the
// Dialer's lock, and do not change once done is closed.
type lookup struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{}
	asked  time.Time // when the latest call began
	ended  time.Time
	ips    []net.IPAddr
	err    error
}

func (l *lookup) olderThan(age time.Duration) bool {
	return !l.ended.IsZero() && time.Since(l.ended) >= age
}

// Hold lets lookups outlive the dials that began them. They end when the last holder has called
// release, which may be called repeatedly. A client holds its Dialer until it is closed.
func (d *Dialer) Hold() (release func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.holds++
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.mu.holds--
		if d.mu.holds > 0 {
			return
		}
		for _, h := range d.mu.names {
			h.latest.cancel()
		}
		d.mu.names = nil
	})
}

// Lookup returns at least one address of host, in the resolver's order. network is "tcp", "tcp4" or
// "tcp6". The caller must not change the result.
func (d *Dialer) Lookup(ctx context.Context, network, host string) ([]net.IPAddr, error) {
	defer d.Hold()()
	current, earlier := d.join(question{network, host})
	var slow <-chan time.Time
	if earlier != nil && ctx.Value(discoveryKey{}) != nil {
		slow = time.After(slowAfter)
	}
	for {
		select {
		case <-current.done:
			return current.ips, current.err
		case <-slow:
			if !earlier.olderThan(keepFor) {
				return earlier.ips, nil
			}
		case <-ctx.Done():
			expired := errors.Is(ctx.Err(), context.DeadlineExceeded)
			return nil, &net.DNSError{UnwrapErr: ctx.Err(), Err: ctx.Err().Error(), Name: host, IsTimeout: expired, IsTemporary: expired}
		}
	}
}

// join returns the running or just finished lookup of q, or starts one. earlier is history.answered.
func (d *Dialer) join(q question) (current, earlier *lookup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.names == nil {
		d.mu.names = map[question]*history{}
	}
	h := d.mu.names[q]
	if h == nil {
		maps.DeleteFunc(d.mu.names, func(_ question, h *history) bool { return h.latest.olderThan(keepFor) })
		h = new(history)
		d.mu.names[q] = h
	}
	if h.latest == nil || h.latest.olderThan(shareFor) {
		ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
		h.latest = &lookup{ctx: ctx, cancel: cancel, done: make(chan struct{})}
	}
	if l := h.latest; l.ended.IsZero() && time.Since(l.asked) >= repeatAfter {
		l.asked = time.Now()
		resolver := interruptible(l.ctx)
		go func() {
			ips, err := q.ask(l.ctx, resolver)
			d.finish(h, l, ips, err)
		}()
	}
	return h.latest, h.answered
}

// finish publishes the result of l, unless it has one.
func (d *Dialer) finish(h *history, l *lookup, ips []net.IPAddr, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !l.ended.IsZero() {
		return
	}
	l.cancel()
	l.ips, l.err = ips, err
	l.ended = time.Now()
	if err == nil {
		h.answered = l
	} else if e, ok := errors.AsType[*net.DNSError](err); ok && e.IsNotFound {
		h.answered = nil
	}
	close(l.done)
}

func (q question) ask(ctx context.Context, r *net.Resolver) (addrs []net.IPAddr, err error) {
	if q.network == "tcp" {
		addrs, err = r.LookupIPAddr(ctx, q.host)
	} else {
		var ips []net.IP
		ips, err = r.LookupIP(ctx, "ip"+q.network[len("tcp"):], q.host)
		for _, ip := range ips {
			addrs = append(addrs, net.IPAddr{IP: ip})
		}
	}
	if err == nil && len(addrs) == 0 {
		err = &net.AddrError{Err: "the name has no address", Addr: q.host}
	}
	return addrs, err
}

// interruptible returns a copy of net.DefaultResolver whose sockets close when ctx is done. Go's own
// resolver would go on waiting for a silent name server. That of the C library cannot be interrupted.
func interruptible(ctx context.Context) *net.Resolver {
	base := cmp.Or(net.DefaultResolver, new(net.Resolver))
	dial := base.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	r := &net.Resolver{PreferGo: base.PreferGo, StrictErrors: base.StrictErrors}
	r.Dial = func(query context.Context, network, addr string) (net.Conn, error) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		conn, err := dial(query, network, addr)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = conn.Close() })
		}
		return conn, err
	}
	return r
}
