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
	"github.com/fdengine/fullduplex/internal/scripted"
)

// protocolFunc changes one method of the scripted protocol.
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

func TestAProtocolThatFailsCutsAndTheTailIsDecidedByTheTable(t *testing.T) {
	misbehave(t, func(t *testing.T, deed func()) {
		for _, where := range []string{"next", "verdict"} {
			calls := 0
			once := func() {
				if calls++; calls == 3 || where != "next" && calls == 1 {
					deed()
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

func TestACallerWhoLeavesDuringAVerdictThatFails(t *testing.T) {
	misbehave(t, func(t *testing.T, deed func()) {
		var in, free chan struct{}
		o := fdengine.Options{Protocol: func() fdengine.Protocol {
			return &protocolFunc{Protocol: &scripted.Protocol{}, verdict: func() { close(in); <-free; deed() }}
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
			synctest.Wait() // the connection is going to be cut
			require.NoError(t, r.Do(bg, scripted.Echo("b")))
			r.finish()
		})
	})
}

// judged is a protocol whose methods ask a hook first. One hook serves all sessions.
func judged(next, verdict func()) func() fdengine.Protocol {
	return func() fdengine.Protocol {
		return &protocolFunc{Protocol: &scripted.Protocol{}, next: next, verdict: verdict}
	}
}

// once returns a function that runs f when it is called for the first time after arm.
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

func TestAProtocolThatFailsAtAnyMomentIsACut(t *testing.T) {
	misbehave(t, func(t *testing.T, deed func()) {
		t.Run("nothing in flight", func(t *testing.T) {
			arm, next := once(deed)
			bubble(t, setup{Engine: fdengine.Options{Protocol: judged(next, nil)}}, func(t *testing.T, r *rig) {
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
			arm, next := once(deed)
			s := script{"n": always(scripted.HalfReply())}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: judged(next, nil)}}, func(t *testing.T, r *rig) {
				o, n, p := &outcomes{}, scripted.Echo("n"), scripted.ReplayEcho("p")
				r.together(func() { submitAll(t, r, o, n, p); synctest.Wait(); arm() })
				pass(2 * time.Second)
				failed(t, o, n, carry.MaybeExecuted)
				ok(t, o, p)
				require.Equal(t, 1, r.server.Executions("n"))
			})
		})
		t.Run("behind the answer", func(t *testing.T) {
			arm, next := once(deed)
			s := script{"n": always(scripted.Action{PushAfter: scripted.PushFrame("x")})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: judged(next, nil)}}, func(t *testing.T, r *rig) {
				o, n := &outcomes{}, scripted.Echo("n")
				n.OnDecode = func(fdengine.Reply) { arm() }
				submitAll(t, r, o, n)
				pass(time.Second)
				ok(t, o, n)
				require.Equal(t, uint64(1), r.Stats().Cuts)
			})
		})
		t.Run("of a ghost", func(t *testing.T) {
			arm, verdict := once(deed)
			s := script{"g": always(scripted.Action{Delay: time.Second, Refuse: "ERR no"})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: judged(nil, verdict)}}, func(t *testing.T, r *rig) {
				o, n, p := &outcomes{}, scripted.Echo("n"), scripted.ReplayEcho("p")
				ctx, cancel := context.WithCancel(bg)
				left := r.later(ctx, scripted.ReplayEcho("g"))
				synctest.Wait()
				submitAll(t, r, o, n, p)
				synctest.Wait()
				cancel()
				failsAs(t, <-left, carry.MaybeExecuted, context.Canceled)
				arm()
				pass(5 * time.Second)
				failed(t, o, n, carry.MaybeExecuted)
				ok(t, o, p)
				require.Equal(t, uint64(1), r.Stats().Cuts)
			})
		})
		t.Run("while the engine closes", func(t *testing.T) {
			var r *rig
			arm, verdict := once(func() { _ = r.Close(); runtime.Gosched(); deed() })
			s := script{"a": always(scripted.Refuse("ERR no"))}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: judged(nil, verdict)}}, func(t *testing.T, rr *rig) {
				r = rr
				o, a, b := &outcomes{}, scripted.ReplayEcho("a"), scripted.ReplayEcho("b")
				arm()
				r.together(func() { submitAll(t, r, o, a, b) })
				<-r.Done()
				failed(t, o, a, carry.MaybeExecuted, fdengine.ErrClosed)
				failed(t, o, b, carry.MaybeExecuted, fdengine.ErrClosed)
			})
		})
	})
}

// greedy is a protocol that says that a frame has n bytes more than there are.
type greedy struct {
	scripted.Protocol
	more int
}

func (g *greedy) Next(buf []byte) (int, int, fdengine.Kind, error) {
	if g.more < 0 {
		return g.more, 0, fdengine.KindReply, nil
	}
	return len(buf) + g.more, 0, fdengine.KindReply, nil
}

func TestAProtocolThatTakesWhatIsNotThereIsAFramingError(t *testing.T) {
	for _, more := range []int{1, -1} {
		sessions := 0
		o := fdengine.Options{Protocol: func() fdengine.Protocol {
			if sessions++; sessions == 1 {
				return &greedy{more: more}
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

// lost is a protocol whose Next fails with a given error.
type lost struct {
	scripted.Protocol
	err error
}

func (l *lost) Next([]byte) (int, int, fdengine.Kind, error) { return 0, 0, 0, l.err }

// Protocol.Next returned a typed nil error. Asking what kind of error that is panicked in the
// reader, outside of all borders.
func TestAFramersErrorWhoseMethodsPanicIsACut(t *testing.T) {
	for name, typedNil := range typedNils() {
		t.Run(name, func(t *testing.T) {
			sessions := 0
			o := fdengine.Options{Protocol: func() fdengine.Protocol {
				if sessions++; sessions == 1 {
					return &lost{err: typedNil}
				}
				return scripted.NewProtocol()
			}}
			bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
				oc, n, p := &outcomes{}, scripted.Echo("n"), scripted.ReplayEcho("p")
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
