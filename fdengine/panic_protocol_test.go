package fdengine_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// protocolFunc is the scripted Protocol with optional hooks that run before Next and Verdict.
type protocolFunc struct {
	*scripted.Protocol
	next    func()
	verdict func()
}

func (p *protocolFunc) Next(buf []byte) (int, int, fdengine.Kind, error) {
	if p.next != nil {
		p.next()
	}
	return p.Protocol.Next(buf)
}

func (p *protocolFunc) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	if p.verdict != nil {
		p.verdict()
	}
	return p.Protocol.Verdict(frame, maybe)
}

func TestProtocolCrashCutsAndReplays(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		for _, where := range []string{"next", "verdict"} {
			calls := 0
			once := func() {
				calls++
				if calls == 3 || where != "next" && calls == 1 {
					crash()
				}
			}
			o := fdengine.Options{Protocol: func() fdengine.Protocol {
				p := &protocolFunc{Protocol: &scripted.Protocol{}}
				switch where {
				case "next":
					p.next = once
				case "verdict":
					p.verdict = once
				}
				return p
			}}
			s := script{"c3": always(scripted.Refuse("ERR no"))}
			bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
				oc := &outcomes{}
				cs := echoes("c", 8, carry.Replay)
				cs[6].Traits.Class = carry.NoRetry
				r.together(func() { submitAll(t, r, oc, cs...) })
				pass(3 * time.Second)
				for i, c := range cs {
					err := settledOf(t, oc, c)
					switch i {
					case 3:
						require.Error(t, err, where)
					case 6:
						failsAs(t, err, carry.MaybeExecuted)
					default:
						require.NoError(t, err, "%d", i)
					}
				}
				require.Equal(t, uint64(1), r.Stats().Cuts, where)
				require.Equal(t, uint64(1), r.Stats().Panics)
			})
		}
	})
}

func TestCancelDuringCrashingVerdict(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		var in, free chan struct{}
		o := fdengine.Options{Protocol: func() fdengine.Protocol {
			return &protocolFunc{Protocol: &scripted.Protocol{}, verdict: func() { close(in); <-free; crash() }}
		}}
		synctest.Test(t, func(t *testing.T) {
			in, free = make(chan struct{}), make(chan struct{})
			r := newRig(t, setup{Server: script{"a": always(scripted.Refuse("ERR no"))}.options(), Engine: o})
			defer r.abandon()
			ctx, cancel := context.WithCancel(bg)
			res := r.later(ctx, scripted.ReplayEcho("a"))
			<-in
			cancel()
			synctest.Wait()
			close(free)
			failsAs(t, <-res, carry.MaybeExecuted, context.Canceled)
			synctest.Wait() // let the engine cut the connection
			require.NoError(t, r.Do(bg, scripted.Echo("b")))
			r.finish()
		})
	})
}

// hookedProtocol returns a Protocol factory. All its protocols call the same hooks: next before
// Next, and verdict before Verdict. Either hook may be nil.
func hookedProtocol(next, verdict func()) func() fdengine.Protocol {
	return func() fdengine.Protocol {
		return &protocolFunc{Protocol: &scripted.Protocol{}, next: next, verdict: verdict}
	}
}

// once returns two functions: call runs f the first time it is called after arm, and otherwise does
// nothing.
func once(f func()) (arm, call func()) {
	var mu sync.Mutex
	armed := false
	arm = func() { mu.Lock(); armed = true; mu.Unlock() }
	call = func() {
		mu.Lock()
		now := armed
		armed = false
		mu.Unlock()
		if now {
			f()
		}
	}
	return arm, call
}

func TestProtocolCrashAtAnyPointCuts(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		t.Run("nothing in flight", func(t *testing.T) {
			arm, next := once(crash)
			bubble(t, setup{Engine: fdengine.Options{Protocol: hookedProtocol(next, nil)}}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				arm()
				r.server.Conn(0).Push(scripted.PushFrame("x"))
				pass(time.Second)
				require.Equal(t, uint64(1), r.Stats().Cuts)
				c := scripted.Echo("c")
				require.NoError(t, r.Do(bg, c))
				require.Equal(t, 1, c.Sends)
			})
		})
		t.Run("half a frame", func(t *testing.T) {
			arm, next := once(crash)
			s := script{"n": always(scripted.HalfReply())}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: hookedProtocol(next, nil)}}, func(t *testing.T, r *rig) {
				o := &outcomes{}
				n := scripted.Echo("n")
				p := scripted.ReplayEcho("p")
				r.together(func() { submitAll(t, r, o, n, p); synctest.Wait(); arm() })
				pass(2 * time.Second)
				failed(t, o, n, carry.MaybeExecuted)
				ok(t, o, p)
				require.Equal(t, 1, r.server.Executions("n"))
			})
		})
		t.Run("after the reply", func(t *testing.T) {
			arm, next := once(crash)
			s := script{"n": always(scripted.Action{PushAfter: scripted.PushFrame("x")})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: hookedProtocol(next, nil)}}, func(t *testing.T, r *rig) {
				o, n := &outcomes{}, scripted.Echo("n")
				n.OnDecode = func(fdengine.Reply) { arm() }
				submitAll(t, r, o, n)
				pass(time.Second)
				ok(t, o, n)
				require.Equal(t, uint64(1), r.Stats().Cuts)
			})
		})
		t.Run("reply to a canceled command", func(t *testing.T) {
			arm, verdict := once(crash)
			s := script{"g": always(scripted.Action{Delay: time.Second, Refuse: "ERR no"})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: hookedProtocol(nil, verdict)}}, func(t *testing.T, r *rig) {
				o := &outcomes{}
				n := scripted.Echo("n")
				p := scripted.ReplayEcho("p")
				ctx, cancel := context.WithCancel(bg)
				canceled := r.later(ctx, scripted.ReplayEcho("g"))
				synctest.Wait()
				submitAll(t, r, o, n, p)
				synctest.Wait()
				cancel()
				failsAs(t, <-canceled, carry.MaybeExecuted, context.Canceled)
				arm()
				pass(5 * time.Second)
				failed(t, o, n, carry.MaybeExecuted)
				ok(t, o, p)
				require.Equal(t, uint64(1), r.Stats().Cuts)
			})
		})
		t.Run("while the engine closes", func(t *testing.T) {
			var r *rig
			arm, verdict := once(func() { _ = r.Close(); runtime.Gosched(); crash() })
			s := script{"a": always(scripted.Refuse("ERR no"))}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: hookedProtocol(nil, verdict)}}, func(t *testing.T, rr *rig) {
				r = rr
				o := &outcomes{}
				a := scripted.ReplayEcho("a")
				b := scripted.ReplayEcho("b")
				arm()
				r.together(func() { submitAll(t, r, o, a, b) })
				<-r.Done()
				failed(t, o, a, carry.MaybeExecuted, fdengine.ErrClosed)
				failed(t, o, b, carry.MaybeExecuted, fdengine.ErrClosed)
			})
		})
	})
}

// badLengthProtocol is a Protocol whose Next returns an impossible frame length: len(buf)+more, or
// more itself if that is negative.
type badLengthProtocol struct {
	scripted.Protocol
	more int
}

func (g *badLengthProtocol) Next(buf []byte) (int, int, fdengine.Kind, error) {
	if g.more < 0 {
		return g.more, 0, fdengine.KindReply, nil
	}
	return len(buf) + g.more, 0, fdengine.KindReply, nil
}

func TestBadFrameLengthIsFramingError(t *testing.T) {
	for _, more := range []int{1, -1} {
		sessions := 0
		o := fdengine.Options{Protocol: func() fdengine.Protocol {
			sessions++
			if sessions == 1 {
				return &badLengthProtocol{more: more}
			}
			return scripted.NewProtocol()
		}}
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			err := r.Do(bg, scripted.Echo("n"))
			failsAs(t, err, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
			var f *fdengine.FramingError
			require.ErrorAs(t, err, &f)
			require.ErrorContains(t, err, "Protocol.Next returned a frame of ")
			require.NoError(t, r.Do(bg, scripted.Echo("after")))
		})
	}
}

// failingProtocol is a Protocol whose Next always returns err.
type failingProtocol struct {
	scripted.Protocol
	err error
}

func (l *failingProtocol) Next([]byte) (int, int, fdengine.Kind, error) { return 0, 0, 0, l.err }

// If Protocol.Next returns an error whose methods panic, the engine must cut the connection and
// keep working.
func TestTypedNilFramingErrorCuts(t *testing.T) {
	for name, typedNil := range typedNils() {
		t.Run(name, func(t *testing.T) {
			sessions := 0
			o := fdengine.Options{Protocol: func() fdengine.Protocol {
				sessions++
				if sessions == 1 {
					return &failingProtocol{err: typedNil}
				}
				return scripted.NewProtocol()
			}}
			bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
				oc := &outcomes{}
				n := scripted.Echo("n")
				p := scripted.ReplayEcho("p")
				submitAll(t, r, oc, n, p)
				pass(3 * time.Second)
				failed(t, oc, n, carry.MaybeExecuted)
				ok(t, oc, p)
				require.Equal(t, 1, r.server.Executions("n"))
				require.Equal(t, uint64(1), r.Stats().Cuts)
			})
		})
	}
}
