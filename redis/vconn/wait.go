package vconn

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// WAIT covers the writes of its own connection, and cannot block the shared one. So it runs on a
// link, after a marker that is replicated later than the client's writes. That holds only if they
// went to the same server process.

// maxWriteTargets bounds a writeLog. Each change of session adds to it.
const maxWriteTargets = 1024

// writeLog lists the servers to which a client has written.
type writeLog []writeTarget

type writeTarget struct {
	backend    *backend // of the session
	master     *redis.Client
	connection uint64 // fdengine.Stats.Sessions at the first write
	moved      uint64 // fdengine.Stats.Moved, likewise
	renewals   uint64 // fdengine.Stats.Renewals, likewise
	failures   uint64 // fdengine.Stats.LeaseErrors, likewise
	switches   uint64 // serverLog.switches, likewise
	addr       string // empty if there was no connection
	server     string // behind addr; set by waitTargets
}

// serverLog tells apart the servers behind one address, as with a balancer, by the address that each
// reports for itself. It knows nothing of a server that denies CLIENT INFO.
type serverLog struct {
	latest   sync.Map      // redis.Session.Server by the remote address
	switches atomic.Uint64 // how often one of those has changed
}

func (l *serverLog) note(addr string, s redis.Session) {
	if s.Addr == "" {
		return
	}
	if old, known := l.latest.Swap(addr, s.Server); known && old != s.Server {
		l.switches.Add(1)
	}
}

// behind returns the server that addr led to last, or "".
func (l *serverLog) behind(addr string) string {
	v, _ := l.latest.Load(addr)
	server, _ := v.(string)
	return server
}

// reaches reports whether an engine with these statistics is connected to the server that got the
// writes: by the same connection, or by renewals of it that each succeeded at once.
func (t *writeTarget) reaches(s fdengine.Stats) bool {
	return s.Sessions == t.connection ||
		s.Sessions-t.connection == s.Renewals-t.renewals && s.LeaseErrors == t.failures && s.Addr == t.addr &&
			t.backend.servers.switches.Load() == t.switches
}

// isServedBy reports whether l leads to the server of t, as far as that is known.
func (t *writeTarget) isServedBy(l *link) bool {
	return (t.addr == "" || t.addr == l.conn.RemoteAddr().String()) &&
		(t.server == "" || l.server.Addr == "" || t.server == l.server.Server)
}

func (log writeLog) has(master *redis.Client) bool {
	return slices.ContainsFunc(log, func(t writeTarget) bool { return t.master == master })
}

func (log *writeLog) note(b *backend, master *redis.Client) {
	if len(*log) == maxWriteTargets || log.has(master) {
		return
	}
	switches, s := b.servers.switches.Load(), master.Engine().Stats()
	if s.State != running {
		s.Sessions++
	}
	*log = append(*log, writeTarget{
		backend: b, master: master, addr: s.Addr, switches: switches,
		connection: s.Sessions, moved: s.Moved, renewals: s.Renewals, failures: s.LeaseErrors,
	})
}

// noteServer is called for a link that may carry writes.
func (w *worker) noteServer(l *link) {
	shared := l.backend.servers.behind(fmt.Sprint(l.conn.RemoteAddr()))
	w.strayed = w.strayed || shared != "" && l.server.Addr != "" && l.server.Server != shared
}

// noteWrite is called before a write is sent. One without a key may reach any master.
func (w *worker) noteWrite(key []byte) {
	switch {
	case w.held != nil && !w.cluster:
		w.noteServer(w.held)
		w.writes.note(w.backend, w.held.master)
	case key != nil || !w.cluster:
		w.writes.note(w.backend, w.masterOf(key))
	default:
		for _, master := range w.backend.client.Masters() {
			w.writes.note(w.backend, master)
		}
	}
}

var errUnconfirmable = &fdengine.CallError{
	Fate:  fdengine.MaybeExecuted,
	Cause: errors.New("WAIT cannot confirm writes from before a reconnect or failover"),
}

// waitTargets returns the masters that may have the client's writes.
func (w *worker) waitTargets() (targets writeLog, err error) {
	everywhere := false
	for _, t := range w.writes {
		// The PING proves that the connection is still alive.
		if err := w.share(t.master, single("PING")); err != nil || w.strayed || len(w.writes) == maxWriteTargets {
			return nil, errUnconfirmable
		}
		s := t.master.Engine().Stats()
		if !t.reaches(s) {
			return nil, errUnconfirmable
		}
		everywhere = everywhere || s.Moved != t.moved // a write may have been redirected
		if t.addr, t.server = s.Addr, t.backend.servers.behind(s.Addr); !w.cluster {
			t.backend, t.master = w.backend, w.backend.client
		}
		if !slices.ContainsFunc(targets, func(other writeTarget) bool { return other.addr == t.addr && other.server == t.server }) {
			targets = append(targets, t)
		}
	}
	if everywhere {
		for _, master := range w.backend.client.Masters() {
			targets.note(w.backend, master)
		}
	}
	return targets, nil
}

// waitForReplicas runs WAIT or WAITAOF. On a cluster the reply is the minimum over the masters.
func (w *worker) waitForReplicas(r *redis.Request) error {
	args := words(r)
	timeout, err := strconv.ParseInt(args[len(args)-1], 10, 64)
	if len(w.writes) == 0 || err != nil || timeout < 0 {
		return w.onLink(r) // nothing to cover, or the server refuses it
	}
	targets, err := w.waitTargets()
	if err != nil {
		return w.failAndClose(err) // a second WAIT must not confirm them either
	}
	var least []int64
	began := time.Now()
	for _, t := range targets {
		if timeout > 0 && least != nil {
			args[len(args)-1] = strconv.FormatInt(max(timeout-time.Since(began).Milliseconds(), minWaitMillis), 10)
		}
		reply, err := w.waitOn(t, r.Name, single(args...))
		if err != nil || isError(reply) {
			w.reply = append(w.reply, reply...)
			return err
		}
		reader := resp.NewReader(reply)
		if reader.Type() == resp.TypeArray {
			_, _ = reader.Array()
		}
		for i := 0; reader.More(); i++ {
			n, err := reader.Int()
			if err != nil {
				return err
			}
			if i == len(least) {
				least = append(least, n)
			}
			least[i] = min(least[i], n)
		}
	}
	if _, err := w.waitTargets(); err != nil {
		return w.failAndClose(err)
	}
	if r.Name == "WAITAOF" {
		w.reply = resp.AppendArrayHeader(w.reply, len(least))
	}
	for _, n := range least {
		w.reply = fmt.Appendf(w.reply, ":%d\r\n", n)
	}
	return nil
}

// minWaitMillis lets the replicas of further masters acknowledge after the timeout is used up.
const minWaitMillis = 20

// waitOn sends the marker and then x to one master, and returns the reply.
func (w *worker) waitOn(t writeTarget, command string, x *exchange) (reply []byte, err error) {
	l := w.held
	if l == nil || w.cluster {
		if l, err = w.borrow(t.master); err != nil {
			return nil, err
		}
		defer w.release(l)
	}
	if !t.isServedBy(l) {
		return nil, w.failAndClose(errUnconfirmable)
	}
	for _, marker := range w.markers(t, command) {
		if w.roundTrip(l, marker) != nil {
			return nil, errReconnect
		}
		if reply = nextReply(&marker.reply); isError(reply) {
			continue
		}
		if x.blocks = true; w.roundTrip(l, x) != nil {
			return nil, errReconnect
		}
		return x.reply, nil
	}
	if reply == nil || isRedirect(reply) {
		reply = []byte("-a slot is being moved\r\n")
	}
	return append([]byte("-ERR "+command+" cannot cover writes on a shared connection: "), reply[1:]...), nil
}

// markers returns commands that are replicated and leave no data, the least visible first.
func (w *worker) markers(t writeTarget, command string) (markers []*exchange) {
	name := fmt.Sprint("fullduplex:wait:", w.id)
	if !w.cluster && command == "WAIT" { // messages are not in the AOF, nor in a cluster's replication stream
		markers = append(markers, single("SPUBLISH", name, ""))
	}
	for i := range 1 << 17 { // enough to hit any single slot
		if key := fmt.Sprint(name, ":", i); t.backend.client.MasterOf([]byte(key)) == t.master {
			x := single("SET", key, "", "PX", "1000")
			x.request, x.spec.Frames = appendRequest(x.request, "DEL", key), 2
			return append(markers, x)
		}
	}
	return markers
}

// unconfirmed replaces the result of a WAIT inside a transaction, which has no marker.
func (w *worker) unconfirmed(r *redis.Request, result []byte) []byte {
	switch {
	case len(w.writes) == 0 || isError(result):
	case r.Name == "WAIT":
		return []byte(":0\r\n")
	case r.Name == "WAITAOF":
		return []byte("*2\r\n:0\r\n:0\r\n")
	}
	return result
}
