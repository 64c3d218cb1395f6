package fdengine_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// fixedVerdict is the scripted protocol with one verdict for all error replies.
type fixedVerdict struct {
	fdengine.Protocol
	verdict fdengine.Verdict
}

func (p fixedVerdict) Verdict([]byte, bool) fdengine.Verdict { return p.verdict }

func withVerdict(v fdengine.Verdict) func() fdengine.Protocol {
	return func() fdengine.Protocol { return fixedVerdict{scripted.NewProtocol(), v} }
}

func judgedAs(token string, v fdengine.Verdict) *scripted.JudgingCmd {
	return &scripted.JudgingCmd{Cmd: *scripted.Echo(token), Judge: func([]byte, bool) fdengine.Verdict { return v }}
}

// A delivered error reply ends the connection as its verdict says, and lets the decoder report NotSent if
// the verdict proves that. Neither RanNo nor Last is believed of an opaque command.
func TestVerdictOfADeliveredError(t *testing.T) {
	type verdict = fdengine.Verdict
	for name, c := range map[string]struct {
		verdict       verdict
		opaque        bool
		fate          carry.Fate
		cuts, retired uint64
	}{
		"not run":                 {verdict{Ran: fdengine.RanNo}, false, carry.NotSent, 0, 0},
		"not run, opaque":         {verdict{Ran: fdengine.RanNo}, true, carry.Answered, 0, 0},
		"not run, retire":         {verdict{Ran: fdengine.RanNo, Conn: fdengine.Retire}, false, carry.NotSent, 0, 1},
		"not run, retire, opaque": {verdict{Ran: fdengine.RanNo, Conn: fdengine.Retire}, true, carry.Answered, 0, 0},
		"cut":                     {verdict{Conn: fdengine.Cut}, false, carry.Answered, 1, 0},
		"cut, opaque":             {verdict{Conn: fdengine.Cut}, true, carry.Answered, 1, 0},
		"last":                    {verdict{Last: true}, false, carry.Answered, 0, 1},
		"last, opaque":            {verdict{Last: true}, true, carry.Answered, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{Server: script{"c": always(scripted.Refuse("ERR"))}.options(), Engine: fdengine.Options{Protocol: withVerdict(c.verdict)}}
			forEachRoute(t, routesNamed("Do plain", "DoBatch plain", "encoded"), o, func(t *testing.T, r *rig, via route) {
				cmd := &scripted.Cmd{Token: "c", DecodeErr: errUnsent, Traits: fdengine.Spec{Opaque: c.opaque}}
				failsAs(t, via.send(r, scripted.Echo("before"), cmd)[1], c.fate)

				s := r.Stats()
				require.Equal(t, []uint64{c.cuts, c.retired}, []uint64{s.Cuts, s.Retired})
				require.Equal(t, c.fate == carry.NotSent, s.NotSent == 1)
			})
		})
	}
}

// Last holds for an opaque command if its reply is no error.
func TestOpaqueCommandMayGetALastReply(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		cmd := judgedAs("c", fdengine.Verdict{Last: true})
		cmd.Traits.Opaque = true
		require.NoError(t, r.Do(bg, cmd))
		require.EqualValues(t, 1, r.Stats().Retired)
	})
}

// If both the command and the protocol ask for a redirect, the protocol says where to.
func TestHintOfTheProtocolWins(t *testing.T) {
	for line, want := range map[string]string{"MOVED 7 protocol:1": "protocol:1", "ERR": "command:1"} {
		twoEngines(t, setup{Server: refusesFirst(line)}, setup{}, func(t *testing.T, p *pair) {
			var addr string
			p.set(func(h fdengine.Hint) *fdengine.Engine {
				addr = h.Addr
				return p.b.Engine
			})

			cmd := &scripted.JudgingCmd{Cmd: *scripted.Echo("c"), Judge: func(frames []byte, _ bool) (v fdengine.Verdict) {
				if frames[0] == '-' {
					v = fdengine.Verdict{Then: fdengine.Reroute, Ran: fdengine.RanNo, Hint: fdengine.Hint{Addr: "command:1"}}
				}
				return v
			}}
			require.NoError(t, p.a.Do(bg, cmd))
			require.Equal(t, want, addr)
		})
	}
}

// A command's Verdict sees all frames of its reply, but not those of a prefix, be it its own or an earlier one.
func TestOwnVerdictSeesItsFramesWithoutThePrefix(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for _, prefix := range []attempt.Prefix{asking, {}} {
			var seen string
			cmd := &scripted.JudgingCmd{Judge: func(frames []byte, _ bool) fdengine.Verdict {
				seen = string(frames)
				return fdengine.Verdict{}
			}}
			cmd.Cmd = scripted.Cmd{Token: "b", Prefix: [][]string{{"ECHO", "a"}}, Traits: fdengine.Spec{Frames: 2, Skip: 1}}

			require.NoError(t, r.Do(continued(attempt.State{Prefix: prefix}), cmd))
			require.Equal(t, "$1\r\na\r\n$1\r\nb\r\n", seen)
			require.Equal(t, "b", cmd.Reply)
		}
	})
}

type atomicProbe struct{ *scripted.JudgingCmd }

func (atomicProbe) ProbesAtomic() {}

// Only a probe that gets no error reply shows that a connection can run transactions after all.
func TestProbeClearsNotAtomic(t *testing.T) {
	leaser := new(notAtomicLeaser)
	o := setup{Server: script{"denied": always(scripted.Refuse("NOPERM"))}.options(), Engine: fdengine.Options{Leaser: leaser}}
	bubble(t, o, func(t *testing.T, r *rig) {
		leaser.Leaser = r.leaser
		atomicAfter := func(cmd fdengine.Command) error {
			_ = r.Do(bg, cmd)
			return r.Do(bg, &scripted.Cmd{Token: "atomic", Traits: fdengine.Spec{Atomic: true}})
		}

		require.ErrorIs(t, atomicAfter(judgedAs("no probe", fdengine.Verdict{})), errNotAtomic)
		require.ErrorIs(t, atomicAfter(atomicProbe{judgedAs("denied", fdengine.Verdict{})}), errNotAtomic)
		require.NoError(t, atomicAfter(atomicProbe{judgedAs("allowed", fdengine.Verdict{})}))
	})
}

// A reply ends an outage, unless it follows a refusal for which the engine gives up the connection.
func TestRepliesEndAnOutageUnlessTheyFollowARefusal(t *testing.T) {
	for _, refused := range []bool{false, true} {
		o := setup{Server: script{"write": always(scripted.Refuse("READONLY"))}.options(), Engine: fdengine.Options{BackoffMin: 1, BackoffMax: 1}}
		forEachRoute(t, routesNamed("Do plain", "DoBatch plain", "encoded"), o, func(t *testing.T, r *rig, via route) {
			r.leaser.OnLease = func(n int) error {
				if n == 2 {
					return nil
				}
				time.Sleep(time.Second)
				return errDown
			}
			r.net.OnDial = func(_ int, c, _ *memnet.Conn) error {
				c.In().Delay(10 * ms) // all commands are written before the first reply arrives
				return nil
			}

			if refused {
				submitAll(t, r, &outcomes{}, scripted.Echo("write"))
				go r.Do(bg, judgedAs("retires too", fdengine.Verdict{Conn: fdengine.Retire}))
			} else {
				go r.Do(contextFor(t, ms), scripted.Echo("begins the outage"))
			}

			pass(time.Second + 15*ms)
			require.NoError(t, errors.Join(via.send(r, echoes("read", 4, carry.NoRetry)...)...))
			require.Equal(t, refused, r.Stats().Outage > time.Second)
		})
	}
}

// An oversized frame that answers nothing closes only the connection.
func TestOversizedFrameOnAnIdleConnection(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{MaxReply: 100}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		r.server.Conn(0).Push([]byte("$1000\r\n"))
		require.EqualValues(t, 1, r.Stats().Cuts)
		require.NoError(t, r.Ping(bg))
	})
}

// A panic in OnReply or in the protocol's Verdict cuts the connection, and the unanswered commands are
// replayed.
func TestPanicBeforeADeliveryCostsOnlyTheConnection(t *testing.T) {
	for _, hook := range []string{"OnReply", "Verdict"} {
		for _, via := range routesNamed("Do plain", "DoBatch plain", "encoded") {
			armed := true
			crashOnce := func() {
				if armed {
					armed = false
					panic("once")
				}
			}

			o := setup{Server: script{"a": first(1, scripted.Refuse("ERR"))}.options()}
			if hook == "OnReply" {
				o.Engine.OnReply = func([]byte) { crashOnce() }
			} else {
				o.Engine.Protocol = func() fdengine.Protocol { return hookedVerdict{scripted.NewProtocol(), crashOnce} }
			}

			bubble(t, o, func(t *testing.T, r *rig) {
				require.NoError(t, errors.Join(via.send(r, scripted.ReplayEcho("a"), scripted.ReplayEcho("b"))...))
				var p *panics.Error
				require.ErrorAs(t, r.leaser.Reasons()[0], &p)
				require.Equal(t, hook, p.Boundary)
				require.Equal(t, 2, r.server.Conns())
			})
		}
	}
}

type hookedVerdict struct {
	fdengine.Protocol
	onVerdict func()
}

func (p hookedVerdict) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	p.onVerdict()
	return p.Protocol.Verdict(frame, maybe)
}

// A panic in OnPush is not blamed on the command whose reply came before, whatever became of that.
func TestPanicInOnPushBetweenRepliesFailsNoCommand(t *testing.T) {
	o := setup{Engine: fdengine.Options{OnPush: func([]byte) { panic("bug") }}}
	o.Server.Script = func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Action{PushAfter: scripted.PushFrame("news")}
	}

	forEachRoute(t, routesNamed("Do plain", "DoBatch plain", "encoded"), o, func(t *testing.T, r *rig, via route) {
		errs := via.send(r, scripted.Echo("a"), &scripted.Cmd{Token: "b", DecodePanic: io.EOF}, scripted.Echo("c"))
		require.NoError(t, errors.Join(errs[0], errs[2]))
		failsAs(t, errs[1], carry.Answered, io.EOF)
		require.EqualValues(t, 3, r.Stats().Answered)
	})
}
