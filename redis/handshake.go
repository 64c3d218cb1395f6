package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Session is what the handshake learns about its connection and leaves in pool.Conn.Session. It is
// what a later handshake needs to fence the connection.
type Session struct {
	ID     int64  // CLIENT ID
	Addr   string // the client's address as the server sees it; empty when the server did not say
	Server string // which server gave ID: the address that was dialed, and its own if it said so
}

// handshake sets a session up: who we are, which database, what is needed to fence it, the fences
// that are due, and a PING as proof that the server serves. All of it goes out at once and every
// reply is checked; a server that does not know HELLO costs a second round trip.
type handshake struct {
	protocol int
	db       int
	name     string
	peer     *peer
	tracks   bool    // the server is to tell of keys that change: see Client.Cached
	router   *router // the server must be a node of its cluster; nil: any will do

	questions []step // behind all else, for who makes the handshake
}

// step is one command of a handshake.
type step struct {
	name    string // its words without a secret
	args    []any
	spare   bool               // the server need not know it, nor permit it
	read    func([]byte) error // looks at a reply that is no error; nil: any will do
	denied  func(*ServerError) // hears that it was refused, and it is asked again next time; nil: it is left out then
	login   bool               // a HELLO with credentials
	authed  bool               // a HELLO after a successful AUTH
	refused bool               // so it was, and that is fine
}

// errFallback says that the server does not know HELLO or the version asked for.
var errFallback = errors.New("redis: HELLO not supported")

// errAuthFirst means that the server accepts no HELLO before AUTH.
var errAuthFirst = errors.New("redis: AUTH must precede HELLO")

// errNoTracking: with version 2 the server would agree to track and then say nothing.
var errNoTracking = errors.New("redis: client-side caching (CacheBytes in Options) needs RESP3, but the server does not support HELLO 3")

// run implements pool.Options.Handshake. Errors that dialing again cannot heal are pool.Permanent.
// None carries the password, although servers quote what they do not understand.
func (h handshake) run(ctx context.Context, d *pool.Dial) error {
	if h.peer == nil {
		h.peer = new(peer)
	}
	known := h.peer.load()
	if time.Since(known.refusedAt) >= refusalsLast {
		known.refused = nil
	}
	if known.bare && !known.confirmed {
		h.peer.confirm(ctx, &known)
	}
	refused := known.refused
	served, err := h.shake(newRespConn(d.Conn, d.Password), d, &known)
	if d.Conn.Session != nil {
		h.peer.proven.Store(true)
	}
	if err != nil && ctx.Err() != nil && !errors.Is(context.Cause(ctx), pool.ErrDialTimeout) {
		return err // the caller gave up, which says nothing about the server
	}
	switch {
	case err == nil:
		h.peer.report(d.Conn.Addr(), &known)
	case errors.As(err, new(*ServerError)), errors.Is(err, cluster.ErrClusterNotReady):
		known.refused = refused // a server in trouble may refuse anything
	default:
		known = h.peer.afterBreak(known, served)
	}
	err = h.peer.believe(err, &known)
	h.peer.known.Store(&known)
	return err
}

// shake asks for what the options need, and for more from whom is not known to hang up at that.
// served: the first part was answered by itself.
func (h handshake) shake(w *respConn, d *pool.Dial, known *traits) (served bool, err error) {
	if known.doubt || known.bare {
		for _, s := range append(append(login(d), h.database()...), ping()) {
			if err := w.exchange([]step{s}); err != nil { // one by one: the error names the step
				return false, err
			}
		}
		served = true
	}
	var node string
	if h.router != nil {
		h.questions = append(slices.Clip(h.questions), step{name: "CLUSTER MYID", spare: true, read: func(reply []byte) error {
			r := resp.NewReader(reply)
			node, _ = r.Text()
			return nil
		}})
	}
	if !known.bare || len(h.questions) > 0 {
		if err = h.all(w, d, known); err == nil && h.router != nil {
			err = h.router.checkMember(w, node)
		}
		if err != nil {
			return served, err
		}
		known.doubt, known.bare, known.hangUps = false, false, 0
	}
	d.Conn.Unread, err = w.pushes()
	return false, err
}

// all is what a server can do for a session.
func (h handshake) all(w *respConn, d *pool.Dial, known *traits) error {
	err := errFallback
	if h.protocol != 2 && !slices.Contains(known.refused, "HELLO") {
		greet := func(steps ...step) error {
			if h.tracks {
				steps = append(steps, step{name: "CLIENT TRACKING", args: []any{"ON", "OPTIN"}})
			}
			return known.exchange(w, append(steps, h.session(d, known)...))
		}
		if err = greet(h.hello(d)); errors.Is(err, errAuthFirst) {
			hello := h.hello(new(pool.Dial))
			hello.authed = true
			err = greet(append(login(d), hello)...)
		}
	}
	if errors.Is(err, errFallback) && h.tracks {
		return errNoTracking
	}
	if errors.Is(err, errFallback) {
		steps := login(d)
		if h.name != "" {
			steps = append(steps, step{name: "CLIENT SETNAME", args: []any{h.name}, spare: true})
		}
		err = known.exchange(w, append(steps, h.session(d, known)...))
	}
	return err
}

// hello is HELLO 3 with user and name.
func (h handshake) hello(d *pool.Dial) step {
	args := []any{3}
	if d.Username != "" || d.Password != "" {
		args = append(args, "AUTH", cmp.Or(d.Username, "default"), d.Password)
	}
	if h.name != "" {
		args = append(args, "SETNAME", h.name)
	}
	return step{name: "HELLO", args: args, login: login(d) != nil}
}

// login is AUTH, where there is something to say.
func login(d *pool.Dial) []step {
	switch {
	case d.Username != "":
		return []step{{name: "AUTH", args: []any{d.Username, d.Password}}}
	case d.Password != "":
		return []step{{name: "AUTH", args: []any{d.Password}}}
	}
	return nil
}

// database is SELECT, where it is not the one that a session begins with.
func (h handshake) database() []step {
	if h.db == 0 {
		return nil
	}
	return []step{{name: "SELECT", args: []any{h.db}}}
}

// session is what follows HELLO, or what is said in its place.
func (h handshake) session(d *pool.Dial, known *traits) []step {
	steps := h.database()
	s := &Session{Server: fmt.Sprint(d.Conn.RemoteAddr())}
	steps = append(steps, step{name: "CLIENT ID", spare: true, read: func(reply []byte) (err error) {
		r := resp.NewReader(reply)
		if s.ID, err = r.Int(); err == nil {
			d.Conn.Session = s
		}
		return nil
	}}, step{name: "CLIENT INFO", spare: true, read: func(reply []byte) error {
		r := resp.NewReader(reply)
		text, _ := r.Text() // what is no text says nothing
		for field := range strings.FieldsSeq(text) {
			switch name, value, _ := strings.Cut(field, "="); name {
			case "addr":
				s.Addr = value
			case "laddr":
				s.Server += " " + value
			}
		}
		return nil
	}})
	for i, f := range d.Fence {
		// The server may have restarted if it closed the connection, and then an id alone is unsafe.
		if old, ok := f.(*Session); ok && (old.Addr != "" || !d.PeerClosed(i)) {
			steps = append(steps, fence(old, known))
		}
	}
	return append(append(steps, multi(d), step{name: "EXEC", spare: true, denied: func(*ServerError) {}}, ping()), h.questions...)
}

// multi begins a transaction of nothing, which EXEC must end. Where MULTI is refused, for want of the
// right to it, a server would run what follows it one by one.
func multi(d *pool.Dial) step {
	return step{name: "MULTI", spare: true, denied: func(refused *ServerError) {
		d.Conn.NotAtomic = &TxError{Index: -1, Aborted: true, Err: refused}
	}}
}

// ping is the proof that the server serves. A user may be allowed nothing but the commands of its
// job: then the refusal shows that the server answers.
func ping() step {
	return step{name: "PING", spare: true, read: func(reply []byte) error {
		r := resp.NewReader(reply)
		if s, err := r.Text(); err != nil || s != "PONG" {
			return errors.New("redis: the reply to PING was not PONG")
		}
		return nil
	}}
}

// fence kills an old connection of ours, so that the server runs nothing more of what it received
// there. The address keeps a restarted server, which counts from 1 again, from killing a stranger.
// That the connection is gone is fine; so is a missing right, which leaves late execution possible.
func fence(old *Session, known *traits) step {
	args := []any{"ID", old.ID}
	if old.Addr != "" {
		args = append(args, "ADDR", old.Addr)
	}
	return step{
		name: "CLIENT KILL", args: args, spare: true,
		read:   func([]byte) error { known.killDenied = false; return nil },
		denied: func(e *ServerError) { known.killDenied = !failure.HasPrefixFold(e.Message, "No such client") },
	}
}

// check judges the reply to a step: frame, or the error that it is. What is spare may be refused in
// any words that do not say that the server does not serve now.
func (s *step) check(frame []byte, refused *ServerError) error {
	if refused == nil {
		if s.read != nil {
			return s.read(frame)
		}
		return nil
	}
	v := judge(refused, "")
	state := v.Then != fdengine.Deliver || v.Conn != fdengine.Keep || refused.Code == "WRONGPASS"
	switch {
	case s.login && refused.Code == "NOAUTH":
		return errAuthFirst
	case s.authed && refused.Code == "NOAUTH" && !failure.HasPrefixFold(refused.Message, "HELLO must be called"):
		s.refused = true // a server that knows HELLO uses those words, and then AUTH had no effect
		return errFallback
	case s.name == "SELECT" && failure.HasPrefixFold(refused.Message, "SELECT is not allowed in cluster mode"):
		return pool.Permanent(fmt.Errorf("DB is %d, but on this server a cluster has database 0 only: %w", s.args[0], refused))
	case s.name == "SELECT" && failure.HasPrefixFold(refused.Message, "DB index is out of range"):
		return pool.Permanent(fmt.Errorf("SELECT: DB is %d, the server has no such database: %w", s.args[0], refused))
	case state, s.name == "PING" && refused.Code == "ERR" && !failure.UnknownCommand(refused.Message):
	case s.name == "HELLO" && !s.spare && refused.Code != "NOPERM":
		s.refused = true
		return errFallback
	case s.spare && s.denied != nil:
		s.denied(refused)
		return nil
	case s.spare:
		s.refused = s.name != "PING"
		return nil
	}
	return fatal(s.name, refused)
}

// fatal makes the dial's error of a refusal; nil for none.
func fatal(what string, refused *ServerError) error {
	if refused == nil {
		return nil
	}
	doing := what
	if advice := failure.Advice[refused.Code]; advice != "" {
		doing = advice
	}
	err := fmt.Errorf("%s: %w", doing, refused)
	if failure.Permanent((*failure.Reply)(refused)) {
		return pool.Permanent(err)
	}
	return err
}
