package pool

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"time"
)

// Options configure a Pool. Zero fields take the stated default, negative ones mean none where
// "none" is stated. Addr or Find is required. The functions are called without any lock held and may be
// called concurrently; a panic or a runtime.Goexit in one of them fails that dial (or that Put) and
// nothing else.
type Options struct {
	Network string // "tcp" (default), "tcp4", "tcp6", "unix"; with a DialFunc anything it understands
	Addr    string // host:port, or the path of a socket; resolved anew by every dial

	// Find is asked by each dial in place of Addr, for a pool that leads to a role and not to an
	// address: where is the primary now? failed: the last dial has failed, or a connection has since
	// then, so that what was known is in doubt. It has until the dial timeout. Its error is that of
	// the dial, and should say who was asked. See Pool.Moved.
	Find func(ctx context.Context, failed bool) (addr string, err error)

	// DialFunc opens the raw connection; default is a net.Dialer. It should return soon after ctx
	// ends: until then it keeps its place in Size, although the Lease that wanted it has returned.
	// A connection that comes too late is closed.
	DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)
	// TLS, when set, is spoken on what DialFunc returned. An empty ServerName is taken from Addr.
	// It is cloned.
	TLS *tls.Config
	// TLSFor returns the configuration for a dial of addr, or nil to use TLS. It is called only when
	// TLS is set.
	TLSFor func(addr string) *tls.Config
	// DialTimeout covers connect, TLS, Credentials, Handshake and OnConnect together, and a call of
	// OnPut; default 5 s, negative = none.
	DialTimeout time.Duration
	// Credentials is asked once per dial, after the connection is open, so that short-lived secrets
	// are fresh. They are passed on in Dial. Needs a Handshake.
	Credentials func(ctx context.Context) (username, password string, err error)
	// Handshake sets the session up; it must end with one answered round trip, since Lease calls
	// the connection usable when it returns nil. Without one, an open connection counts as usable.
	Handshake func(ctx context.Context, d *Dial) error
	// OnConnect runs after Handshake, before the first lease; it may talk on the connection but
	// must leave it at a frame boundary.
	OnConnect func(ctx context.Context, c *Conn) error
	// OnPut runs in every Put of an open pool, on a goroutine of its own while Put waits. When
	// c.ShouldHandoff, returning nil means that the handoff was done. An error removes the
	// connection, like Remove with that error.
	OnPut func(c *Conn) error

	Logger *Logger // hears when there is no connection to be had, and when there is one again; nil = silent
	Name   string  // of the client, for the Logger; may be empty

	Size         int  // connections open at most, dials included; default 10
	FailWhenFull bool // Lease returns ErrFull at the limit instead of waiting

	// Negative = none.
	IdleTimeout time.Duration // an idle connection is closed after this; default 5 min
	MaxAge      time.Duration // a connection this old is not lent again; default none
	KeepAlive   time.Duration // TCP keepalive: first probe after this; default 15 s
	UserTimeout time.Duration // unacknowledged data: TCP_USER_TIMEOUT, linux only; default 30 s
}

// Validate returns all faults of o joined, or nil.
func (o Options) Validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("pool: "+format, args...))
	}
	network := cmp.Or(o.Network, "tcp")
	if !slices.Contains([]string{"tcp", "tcp4", "tcp6", "unix"}, network) && o.DialFunc == nil {
		fault("Network %q is none of tcp, tcp4, tcp6, unix and there is no DialFunc", network)
	}
	switch {
	case o.Find != nil && o.Addr != "":
		fault("Addr %q and Find are both set, only one of them can be used", o.Addr)
	case o.Find != nil:
	case o.Addr == "":
		fault("Addr is empty")
	case o.DialFunc == nil && network != "unix":
		_, port, err := net.SplitHostPort(o.Addr)
		n, numeric := strconv.Atoi(port)
		switch {
		case err != nil:
			fault("Addr %q is not host:port", o.Addr)
		case port == "", numeric == nil && (n < 1 || n > 65535), errors.Is(numeric, strconv.ErrRange):
			fault("Addr %q has port %q, it must be 1 to 65535", o.Addr, port)
		}
	}
	if o.TLS != nil && !o.TLS.InsecureSkipVerify && o.TLS.ServerName == "" && o.Find == nil && hostOf(o.Addr) == "" {
		fault("TLS without ServerName, and Addr %q names no host", o.Addr)
	}
	if o.Credentials != nil && o.Handshake == nil {
		fault("Credentials without a Handshake would never be sent")
	}
	if o.Size < 0 {
		fault("Size %d is below 0", o.Size)
	}
	if o.KeepAlive > 0 && o.KeepAlive < time.Second {
		fault("KeepAlive %v is below 1s, the kernel's resolution", o.KeepAlive)
	}
	if o.UserTimeout > 0 && o.UserTimeout < time.Millisecond {
		fault("UserTimeout %v is below 1ms, the kernel's resolution", o.UserTimeout)
	}
	return errors.Join(faults...)
}

// withDefaults fills the zero fields and turns "none" into what has that effect.
func (o Options) withDefaults() Options {
	const forever = time.Duration(math.MaxInt64)
	o.Network = cmp.Or(o.Network, "tcp")
	o.Size = cmp.Or(o.Size, 10)
	o.DialTimeout = duration(o.DialTimeout, 5*time.Second, forever)
	o.IdleTimeout = duration(o.IdleTimeout, 5*time.Minute, forever)
	o.MaxAge = duration(o.MaxAge, forever, forever)
	o.KeepAlive = duration(o.KeepAlive, 15*time.Second, 0)
	o.UserTimeout = duration(o.UserTimeout, 30*time.Second, 0)
	if o.DialFunc == nil {
		o.DialFunc = (&net.Dialer{KeepAlive: -1}).DialContext // keepalive is set by setSocketOptions
	}
	if o.TLS != nil {
		o.TLS = o.TLS.Clone()
	}
	return o
}

// duration is d, or its default when zero, or none when negative.
func duration(d, def, none time.Duration) time.Duration {
	if d < 0 {
		return none
	}
	return cmp.Or(d, def)
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // "" with an error
	return host
}
