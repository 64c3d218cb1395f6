package vconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/scriptcache"
)

const (
	// mostUnused is how many backends are kept without a virtual connection. Rotating passwords
	// would otherwise leave one behind each.
	mostUnused = 8
	// mostSpare is how many unused links a backend keeps for each master.
	mostSpare = 8
	// spareTime is how long an unused link or backend is kept. They count toward the server's
	// maxclients, which other sessions and programs need.
	spareTime = 5 * time.Second

	defaultReadTimeout = 30 * time.Second
)

// upstream is what all backends for one address know about the server or cluster there.
type upstream struct {
	scripts      scriptcache.Cache
	flushes      atomic.Uint64 // SCRIPT FLUSH commands
	connects     atomic.Uint64 // connections that may have led to a new server process
	standalone   atomic.Bool   // known not to be a cluster
	limitsOutput atomic.Bool   // it disconnects a client whose replies exceed a limit
}

// backend is the redis.Client that the virtual connections with one session share.
type backend struct {
	dialer   *Dialer
	session  session
	upstream *upstream
	created  time.Time
	close    context.CancelFunc
	done     chan struct{} // closed when the client has ended

	ready  chan struct{} // closed when client or err is set
	client *redis.Client
	err    error

	connected  atomic.Bool // a handshake has succeeded
	accepted   atomic.Bool // and the server has not refused the login since
	identified atomic.Bool // CLIENT INFO works, so the peer is no proxy that hangs up at unusual commands
	dials      atomic.Int64
	dialed     sync.Map // the dialed address of each master, by the remote address
	servers    serverLog
	noConfig   atomic.Bool // CONFIG GET is denied
	noACL      atomic.Bool // ACL GETUSER is denied

	dialError atomic.Pointer[string] // why the last failed dial failed

	checking chan struct{} // a lock for checked that can be abandoned
	checked  time.Time     // start of the last successful check of the login

	// Guarded by the dialer's lock.
	refs     int
	writers  int // virtual connections that may need it for a WAIT; they prevent only expire
	released time.Time
	expiry   *time.Timer // runs expire; nil before the first release
}

// acquire returns the backend of a session, which must be released.
func (d *Dialer) acquire(s session) *backend {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.mu.backends[s]
	if b == nil {
		b = &backend{dialer: d, session: s, upstream: new(upstream), created: time.Now(), ready: make(chan struct{}), done: make(chan struct{})}
		b.checking, b.checked = make(chan struct{}, 1), b.created
		for _, other := range d.mu.backends {
			if other.session.addr == s.addr {
				b.upstream = other.upstream
			}
		}
		var ctx context.Context
		ctx, b.close = context.WithCancel(context.Background())
		d.mu.backends[s], d.mu.running[b] = b, struct{}{}
		go b.run(ctx)
	}
	b.refs++
	return b
}

// release drops a reference, and closes backends that never connected or exceed mostUnused.
func (b *backend) release() {
	d := b.dialer
	d.mu.Lock()
	defer d.mu.Unlock()
	if b.refs--; b.refs > 0 {
		return
	}
	if b.released = time.Now(); !b.connected.Load() {
		b.removeLocked()
	} else if b.expiry == nil {
		b.expiry = time.AfterFunc(spareTime, b.expire)
	} else {
		b.expiry.Reset(spareTime)
	}
	if len(d.mu.backends) <= mostUnused {
		return
	}
	var unused []*backend
	for _, other := range d.mu.backends {
		if other.refs == 0 {
			unused = append(unused, other)
		}
	}
	if len(unused) > mostUnused {
		slices.MinFunc(unused, func(a, b *backend) int { return a.released.Compare(b.released) }).removeLocked()
	}
}

// addWriters changes the number of writers.
func (b *backend) addWriters(n int) {
	b.dialer.mu.Lock()
	defer b.dialer.mu.Unlock()
	if b.writers += n; b.writers == 0 && b.expiry != nil {
		b.expiry.Reset(spareTime)
	}
}

// expire closes an unused backend. The last one of an address stays, since it keeps the upstream.
func (b *backend) expire() {
	d := b.dialer
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, other := range d.mu.backends {
		if b.refs+b.writers == 0 && other != b && other.upstream == b.upstream && other.connected.Load() {
			b.removeLocked()
			return
		}
	}
}

func (b *backend) removeLocked() {
	if b.close(); b.dialer.mu.backends[b.session] == b {
		delete(b.dialer.mu.backends, b.session)
	}
}

// run opens the client and closes it when ctx ends.
func (b *backend) run(ctx context.Context) {
	defer close(b.done)
	defer b.retire()
	if b.client, b.err = b.open(ctx); b.err != nil {
		b.dialer.mu.Lock()
		b.removeLocked()
		b.dialer.mu.Unlock()
		close(b.ready)
		return
	}
	close(b.ready)
	<-ctx.Done()
	discard(b.client)
}

// opened returns the client, or nil if there is none yet.
func (b *backend) opened() *redis.Client {
	select {
	case <-b.ready:
		return b.client
	default:
		return nil
	}
}

// open makes a client for the session.
func (b *backend) open(ctx context.Context) (*redis.Client, error) {
	o := b.options()
	if o.ReplicaReads {
		return nil, errReplicaReads
	}
	if !b.dialer.FindCluster || b.upstream.standalone.Load() {
		return redis.New(o)
	}
	client, err := b.find(ctx, o)
	if err == nil {
		b.upstream.standalone.Store(client.Engine() != nil)
	}
	return client, err
}

func (b *backend) options() redis.Options {
	o, s := b.dialer.Options, b.session
	o.Network, o.Protocol, o.DB = s.addr.network, s.protocol, s.db
	if len(o.Addrs) == 0 {
		o.Addr = s.addr.text
	}
	if !s.inherited {
		o.Username, o.Password, o.Credentials = s.username, s.password, nil
	} else if o.Credentials != nil {
		o.Username = "" // it only labels the session
	}
	o.Lent = cmp.Or(o.Lent, math.MaxInt32)
	o.MaxIdle, o.IdleTimeout = cmp.Or(o.MaxIdle, mostSpare), cmp.Or(o.IdleTimeout, spareTime)
	o.Engine.ReadTimeout = cmp.Or(o.Engine.ReadTimeout, defaultReadTimeout)
	o.Engine.MaxReply = cmp.Or(o.Engine.MaxReply, math.MaxInt32) // the replies to a pipeline count as one
	if b.upstream.connects.Load() > 0 {
		o.Engine.MaxOutage = cmp.Or(o.Engine.MaxOutage, defaults.MaxOutage) // the address is known to be right
	}
	o.DialFunc, o.OnConnect = b.dial, b.onConnect
	discover.SetGroup(&o, &b.dialer.sentinels)
	return o
}

func (b *backend) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	b.dials.Add(1)
	conn, err := b.dialer.dialReal(ctx, network, addr, !b.session.anonymous() && b.dialer.Options.TLS == nil)
	if err != nil && ctx.Err() == nil {
		b.dialError.Store(new(fmt.Sprintf("cannot reach %s: %v", addr, err)))
	}
	return conn, err
}

func (d *Dialer) dialSentinel(ctx context.Context, network, addr string) (net.Conn, error) {
	o := &d.Options
	return d.dialReal(ctx, network, addr, (o.SentinelUsername != "" || o.SentinelPassword != "") && o.SentinelTLS == nil)
}

// dialReal opens every real connection. loginInClear means that its handshake will send credentials
// without adding TLS.
func (d *Dialer) dialReal(ctx context.Context, network, addr string, loginInClear bool) (conn net.Conn, err error) {
	dial := d.Options.DialFunc
	if dial == nil {
		dial = (&net.Dialer{KeepAlive: -1}).DialContext // the pool sets the socket options
	}
	if loginInClear {
		conn, err = d.plaintext.dial(ctx, dial, network, addr)
	} else {
		conn, err = dial(ctx, network, addr)
	}
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		d.counters.dialFailures.Add(1)
	}
	return conn, err
}

// retrying reports whether open, which has not returned, has found no server at its first attempt.
func (b *backend) retrying() bool {
	return b.opened() == nil && b.dials.Load() > int64(max(len(b.dialer.Options.Addrs), 1))
}

// onConnect prepares a new real connection before any command of a client is sent on it.
func (b *backend) onConnect(ctx context.Context, c *redis.Conn) error {
	conn, _ := c.NetConn()
	if hook := b.dialer.Options.OnConnect; hook != nil {
		if err := hook(ctx, c); err != nil {
			return err
		}
	}
	shared := ctx.Value(forLink{}) == nil
	if b.servers.note(ctx, c, shared); !shared {
		return nil // the shared connection to this server has done the rest
	}
	if pooled, ok := conn.(*pool.Conn); ok && b.dialer.FindCluster && !b.upstream.standalone.Load() {
		b.dialed.Store(fmt.Sprint(conn.RemoteAddr()), pooled.Addr())
	}
	b.dialer.withdrawDeparted()
	b.upstream.connects.Add(1)
	server := serverSession(conn)
	if server.ID != 0 {
		b.upstream.restoreScripts(ctx, c)
	}
	if b.identified.Store(server.Addr != ""); b.identified.Load() {
		b.readOutputLimit(ctx, c)
	}
	b.accepted.Store(true)
	b.connected.Store(true)
	return nil
}

// serverSession returns the server's id and address for a real connection, or zero if unknown.
func serverSession(conn net.Conn) redis.Session {
	if pooled, ok := conn.(*pool.Conn); ok {
		if s, ok := pooled.Session.(*redis.Session); ok {
			return *s
		}
	}
	return redis.Session{}
}

// readOutputLimit finds out whether one client's large reply would close the shared connection.
func (b *backend) readOutputLimit(ctx context.Context, c redis.Doer) {
	if b.noConfig.Load() {
		return
	}
	x := single("CONFIG", "GET", "client-output-buffer-limit")
	if c.Do(ctx, x) != nil {
		return
	}
	b.noConfig.Store(hasCode(x.reply, "NOPERM") || hasCode(x.reply, "ERR"))
	_, limits, found := strings.Cut(string(x.reply), "normal ")
	if found && !strings.HasPrefix(limits, "0 0 ") && !b.upstream.limitsOutput.Swap(true) {
		b.dialer.Options.Engine.Logger.Log(slog.LevelWarn,
			"the server has a client-output-buffer-limit for normal clients: commands that may have large replies use dedicated connections")
	}
}
