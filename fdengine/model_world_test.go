package fdengine_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// world is the state of one run of a program: the engine, its simulated environment and the
// recorded observations.
type world struct {
	*fdengine.Engine
	p         *program
	start     time.Time
	second    *fdengine.Engine // nil unless the program uses two engines
	server    *scripted.Server
	net       *memnet.Network
	leaser    connSource
	pool      *pool.Pool     // nil unless the program is pooled
	crashes   atomic.Uint64  // number of panics and Goexit calls that were injected
	faultsOff atomic.Bool    // no more faults are injected
	wg        sync.WaitGroup // the callers and the timed Close and Shutdown calls
	shutdowns sync.WaitGroup // Shutdowns started by completions, which may race with wg.Wait
	hung      bool           // some callers never returned, even after Close

	mu          sync.Mutex
	records     []*record
	byToken     map[string]*record
	sequences   []*sequence
	calls       int // number of submissions, to compare with Stats
	conns       []*recordingConn
	leased      *recordingConn // the connection that the engine holds, or nil
	tenures     []*tenure
	stopping    bool          // Close or Shutdown was called
	stoppedAt   time.Duration // when that first happened
	lastPing    time.Duration // when a caller's Ping last returned
	puts        int
	leases      int
	failed      []time.Duration    // when a Lease failed
	refusing    string             // if not empty, the error with which the server refuses every command
	refused     map[string]int     // number of refusals, by token
	refusedPing bool               // a keepalive may be waiting for its retry
	lasts       map[string]string  // the token of each last reply that the engine may believe, by lastMark
	leasing     [][2]time.Duration // when each Lease began and ended
	samples     int
	callerIDs   []uint64 // the goroutines of the callers
	rng         *rand.Rand
	bad         []string // violations found during the run

	toWithdraw []fdengine.Command // submitted commands for the next DecodeReply to withdraw
}

func newWorld(p *program) *world {
	w := &world{p: p, start: time.Now(), byToken: map[string]*record{}, refused: map[string]int{}, lasts: map[string]string{}}
	w.rng = rand.New(rand.NewPCG(p.seed, 1))
	w.server = scripted.New(scripted.Options{Script: w.script, OnHandshake: w.handshake, OnEmptyLine: func(*scripted.ServerConn) {}})
	w.net = &memnet.Network{OnDial: w.onDial}
	l, err := w.net.Listen("server")
	if err != nil {
		panic(err)
	}
	w.server.Serve(l)
	w.leaser = w.newConnSource()
	o := p.opt
	o.Protocol = w.protocol
	o.Leaser = w
	o.Ping = w.ping
	if !p.lone {
		o.OnPush = w.onPush
	}
	if p.gated {
		o.Gate = w.gate
	}
	if p.onReply {
		o.OnReply = w.onReply
	}
	o.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: w.checkLog})))
	if p.observed {
		o.Observer = w
	}
	engine := func(to **fdengine.Engine) *fdengine.Engine {
		if p.engines > 0 {
			o.Rerouter = rerouter{w, to}
		}
		e, err := fdengine.New(o)
		if err != nil {
			panic(err)
		}
		return e
	}
	if p.engines == 2 {
		w.second = engine(&w.Engine)
		w.Engine = engine(&w.second)
	} else {
		w.Engine = engine(&w.Engine)
	}
	return w
}

func (w *world) now() time.Duration { return time.Since(w.start) }

func (w *world) violation(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bad = append(w.bad, fmt.Sprintf(format, args...))
}

// rerouter is a Rerouter that usually returns *to, but randomly returns nil or crashes.
type rerouter struct {
	w  *world
	to **fdengine.Engine
}

func (r rerouter) Reroute(fdengine.Hint) *fdengine.Engine {
	r.w.checkGoroutine("Reroute", nil)
	r.w.maybeCrashConn("Reroute")

	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	if !r.w.faultsOff.Load() && r.w.rng.IntN(8) == 0 {
		return nil
	}
	if r.w.p.engines == 1 { // the engine reconnects
		r.w.excuseLocked()
	}
	return *r.to
}

// Observe records the samples, so that the model can check that there is one per outcome.
func (w *world) Observe(ev fdengine.Event) {
	w.mu.Lock()
	w.samples += len(ev.Samples)
	for _, s := range ev.Samples {
		if r := w.byToken[s.Command]; r != nil {
			r.samples = append(r.samples, s)
		}
	}
	w.mu.Unlock()
	w.maybeCrash("Observer")
}

// checkLog is a slog ReplaceAttr function that reports a violation if the engine logs a panic that
// was not injected.
func (w *world) checkLog(_ []string, a slog.Attr) slog.Attr {
	err, _ := a.Value.Any().(error)
	var p *panics.Error
	if !errors.As(err, &p) {
		return a
	}

	if _, injected := p.Value.(injectedPanic); !injected && p.Value != panics.ErrGoexit {
		w.violation("P11: a fault of the engine: %v\n%s", p, p.Stack)
	}
	return a
}

// script returns the server's action for req, as given by the plan of its command.
func (w *world) script(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
	w.mu.Lock()
	r, line := w.byToken[req.Token()], w.refusing
	w.mu.Unlock()
	if r == nil {
		return a
	}
	if n := req.Attempt - 1; n < len(r.plan.acts) && !w.faultsOff.Load() {
		act := r.plan.acts[n]
		a = act.Action
		if act.big > 0 {
			a.Reply = scripted.AppendBulk(nil, r.plan.token+":"+strings.Repeat("y", act.big))
		}
		if limit := w.p.opt.MaxReply; limit > 0 && act.big > limit {
			w.mu.Lock()
			r.oversized = true
			w.excuseLocked()
			w.mu.Unlock()
		}
		if mark := fmt.Sprintf("%s:bye%d.", r.plan.token, req.Attempt); act.last && a.Refuse != "" {
			a.Refuse += " for=" + mark
		} else if act.last {
			a.Reply = scripted.AppendBulk(nil, mark)
		}
	}
	if r.ctx.how == "on arrival" && r.cancel != nil {
		r.cancel()
	}
	if line != "" {
		a = scripted.Refuse(line)
	}
	if a.Refuse != "" {
		if r.plan.opaque {
			a.Refuse += opaqueSuffix
		}
		w.mu.Lock()
		w.refused[r.plan.token]++
		w.mu.Unlock()
	}
	return a
}

func (w *world) handshake(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if req.Verb() == "PING" {
		a.Refuse = w.refusing
		w.refusedPing = w.refusedPing || a.Refuse != ""
	}
	return a
}

func (w *world) refuseAll(line string, on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refusing = ""
	if on {
		w.refusing = line
	}
}

// opaqueSuffix is appended to the refusals of Opaque commands, so that closesConn can identify
// them.
const opaqueSuffix = " mine"

// closesConn reports whether the refusal line with verdict v makes the engine retire or cut the
// connection.
func closesConn(line string, v fdengine.Verdict) bool {
	return v.Conn != fdengine.Keep && !(v.Ran == fdengine.RanNo && strings.HasSuffix(line, opaqueSuffix))
}

// protocol returns the scripted Protocol, wrapped to record when a refusal closes the connection.
func (w *world) protocol() fdengine.Protocol {
	w.maybeCrashConn("Protocol")
	return &watchingProtocol{new(closingProtocol), w}
}

// lastMark matches the text that identifies a last reply: the command's token and its attempt.
var lastMark = regexp.MustCompile(`(c\d+):bye\d+\.`)

type watchingProtocol struct {
	*closingProtocol
	w *world
}

func (s *watchingProtocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	s.w.maybeCrashConn("Next")
	return s.closingProtocol.Next(buf)
}

func (s *watchingProtocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	s.w.maybeCrashConn("Verdict")
	v := s.closingProtocol.Verdict(frame, maybe)
	if m := lastMark.FindStringSubmatch(string(frame)); m != nil {
		s.w.mu.Lock()
		pl := s.w.byToken[m[1]].plan
		if !pl.opaque {
			s.w.lasts[m[0]] = m[1]
			s.w.excuseLocked()
		}
		s.w.mu.Unlock()
		if !pl.opaque && pl.judge == "" {
			s.w.poison()
		}
	}
	if closesConn(strings.TrimSuffix(string(frame), "\r\n"), v) {
		s.w.poison()
	}
	return v
}

// clearFaults stops fault injection and restores the server and all connections to normal.
func (w *world) clearFaults() {
	w.faultsOff.Store(true)
	w.refuseAll("", false)
	w.server.FreezeReads(false)
	w.server.FreezeExec(false)
	w.server.FreezeReplies(false)
	w.server.RefuseConns(false)
	w.mu.Lock()
	conns := slices.Clone(w.conns)
	w.mu.Unlock()
	for _, c := range conns {
		for _, l := range []*memnet.Lane{c.In(), c.Out()} {
			l.Thaw()
			l.Delay(0)
			l.Drip(0)
			l.CutAt(-1, memnet.Cut{})
			l.ShortWrites(0, nil)
			l.SetBuffer(0)
		}
	}
}
