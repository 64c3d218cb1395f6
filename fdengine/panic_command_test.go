package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// failedByPanic requires that cmd failed with the given fate because of a panic or Goexit, and that
// the error names the callback boundary.
func failedByPanic(t *testing.T, o *outcomes, cmd fdengine.Command, boundary string, fate carry.Fate) {
	t.Helper()
	failed(t, o, cmd, fate)
	var p *panics.Error
	require.ErrorAs(t, settledOf(t, o, cmd), &p)
	require.Equal(t, boundary, p.Boundary)
	require.NotEmpty(t, p.Stack)
}

func TestDecoderPanicRetiresConnection(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for round := range 4 {
			o, cs := &outcomes{}, echoes(fmt.Sprintf("r%d-", round), 10, carry.NoRetry)
			cs[4].DecodePanic = "boom"
			r.together(func() { submitAll(t, r, o, cs...) })
			pass(time.Second)
			ok(t, o, cs[:4]...)
			ok(t, o, cs[5:]...)
			failedByPanic(t, o, cs[4], "DecodeReply", carry.Answered)
			require.Equal(t, uint64(round+1), r.Stats().Retired)
		}
		require.Zero(t, r.Stats().Cuts)
		require.Equal(t, 4, r.leaser.Counts().Removes)
	})
}

// A command whose DecodeReply or Verdict crashes fails alone and is not called again. A Goexit also
// terminates the reader, so the connection is cut, but the other commands are retried.
func TestCrashedCommandIsNotCalledAgain(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		for _, where := range []string{"DecodeReply", "DecodeReply of a refusal", "Verdict of the command"} {
			s := script{}
			if where == "DecodeReply of a refusal" {
				s["bad"] = always(scripted.Refuse("ERR no"))
			}
			bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
				asked := 0
				bad := &scripted.JudgingCmd{Cmd: *scripted.ReplayEcho("bad"), Judge: func([]byte, bool) fdengine.Verdict {
					asked++
					if where == "Verdict of the command" {
						crash()
					}
					return fdengine.Verdict{}
				}}
				bad.OnDecode = func(fdengine.Reply) { crash() }
				o := &outcomes{}
				before := scripted.ReplayEcho("before")
				behind := scripted.ReplayEcho("behind")
				r.together(func() {
					submitAll(t, r, o, before)
					require.NoError(t, r.Submit(bg, bad, o))
					submitAll(t, r, o, behind)
				})
				pass(time.Second)
				ok(t, o, before, behind)
				failedByPanic(t, o, bad, strings.TrimSuffix(where, " of a refusal"), carry.Answered)
				require.Equal(t, 1, asked)
				require.LessOrEqual(t, bad.Decodes, 1)
				require.Equal(t, uint64(1), r.Stats().Retired+r.Stats().Cuts)
				require.NoError(t, r.Do(bg, scripted.Echo("after")))
			})
		}
	})
}

func TestDecoderCrashKeepsMaybeExecuted(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		s := script{"bad": func(n int) scripted.Action {
			if n == 1 {
				return scripted.DropAfter()
			}
			return scripted.Refuse("ERR no")
		}}
		bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
			o, bad := &outcomes{}, scripted.ReplayEcho("bad")
			bad.OnDecode = func(fdengine.Reply) { crash() }
			submitAll(t, r, o, bad)
			pass(2 * time.Second)
			failedByPanic(t, o, bad, "DecodeReply", carry.MaybeExecuted)
			require.ErrorIs(t, settledOf(t, o, bad), fdengine.ErrMaybeExecuted, "the first send ran")
			require.Equal(t, 1, bad.Decodes)
		})
	})
}

func TestDecoderCrashDuringCancelOrClose(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		for _, what := range []string{"leaves", "closes"} {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				in, free := make(chan struct{}), make(chan struct{})
				ctx, cancel := context.WithCancel(bg)
				defer cancel()
				bad := scripted.ReplayEcho("bad")
				bad.OnDecode = func(fdengine.Reply) { close(in); <-free; crash() }
				res := r.later(ctx, bad)
				<-in
				if what == "leaves" {
					cancel()
				} else {
					require.NoError(t, r.Close())
				}
				synctest.Wait()
				close(free)
				err := <-res
				failsAs(t, err, carry.Answered)
				var p *panics.Error
				require.ErrorAs(t, err, &p, "it was being decoded: that is its outcome")
				require.Equal(t, "DecodeReply", p.Boundary)
				synctest.Wait() // let the engine close the connection
				if what == "leaves" {
					require.NoError(t, r.Do(bg, scripted.Echo("after")))
				}
			})
		}
	})
}

// fateError is an error whose Fate method panics on a nil receiver.
type fateError struct{ fate carry.Fate }

func (*fateError) Error() string { return "fated" }

func (f *fateError) Fate() carry.Fate { return f.fate }

// wrapError is an error whose Unwrap method panics on a nil receiver.
type wrapError struct{ cause error }

func (*wrapError) Error() string { return "wrapping" }

func (w *wrapError) Unwrap() error { return w.cause }

// typedNils returns non-nil errors that hold nil pointers, so that inspecting them panics.
func typedNils() map[string]error {
	return map[string]error{"Fate": (*fateError)(nil), "Unwrap": (*wrapError)(nil), "OpError": (*net.OpError)(nil)}
}

// If a decoder returns an error whose Fate or Unwrap method panics, the command must still
// complete, and no other command may be affected.
func TestTypedNilDecodeErrorFailsOneCommand(t *testing.T) {
	for name, typedNil := range typedNils() {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				o, bad := &outcomes{}, scripted.Echo("bad")
				bad.DecodeErr = typedNil
				before, behind := scripted.Echo("before"), scripted.Echo("behind")
				r.together(func() { submitAll(t, r, o, before, bad, behind) })
				pass(time.Second)
				ok(t, o, before, behind)
				failed(t, o, bad, carry.Answered)
				var p *panics.Error
				require.ErrorAs(t, settledOf(t, o, bad), &p)
				require.Equal(t, "DecodeReply", p.Boundary)
				require.Equal(t, []string{"before", "bad", "behind"}, r.server.Order())
				require.Zero(t, r.Stats().Cuts, "the stream is framed")
				require.NoError(t, r.Do(bg, scripted.Echo("after")))
			})
		})
	}
}

// crashingCmd is a command that panics or calls Goexit while it is being submitted.
type crashingCmd struct {
	scripted.Cmd
	crash func()
	at    string // where crash is called: "gate", "spec" or "encode"
}

func (s *crashingCmd) Spec() fdengine.Spec {
	if s.at == "spec" {
		s.crash()
	}
	return s.Traits
}

func (s *crashingCmd) AppendRequest(dst []byte) ([]byte, error) {
	if s.at == "encode" {
		_ = append(dst, "*2\r\n$4\r\nEC"...) // leave half a request in the pooled buffer
		s.crash()
	}
	return s.Cmd.AppendRequest(dst)
}

func TestEncoderCrashSparesOtherCommands(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		for _, at := range []string{"gate", "spec", "encode"} {
			o := fdengine.Options{Gate: func(_ context.Context, cmd fdengine.Command) error {
				if s, bad := cmd.(*crashingCmd); bad && s.at == "gate" {
					s.crash()
				}
				return nil
			}}
			bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
				bad := &crashingCmd{Cmd: *scripted.Echo("bad"), crash: crash, at: at}
				cmds := []fdengine.Command{}
				for _, c := range echoes("c", 1500, carry.NoRetry) { // several DoBatch chunks
					cmds = append(cmds, c)
				}
				cmds[1200] = bad
				st := r.Stream()
				var alone error
				errs := make([]error, len(cmds))
				for _, call := range []func(){
					func() { alone = r.Do(bg, bad) },
					func() { _ = st.Do(bg, bad) },
					func() { _ = r.Submit(bg, bad, &outcomes{}) },
					func() { _ = st.TrySubmit(bad, &outcomes{}) },
					func() { _ = r.DoBatch(bg, cmds, errs) },
				} {
					require.Zero(t, r.server.Conns(), "no connection for nothing")
					go call() // in its own goroutine, because it may call Goexit
					pass(time.Second)
				}
				within(t, time.Second, func() { require.NoError(t, st.Flush(bg)) })
				require.Zero(t, r.server.Executions("bad"))
				var p *panics.Error
				require.True(t, alone == nil || errors.As(alone, &p) && fdengine.FateOf(alone) == carry.NotSent, "%v", alone)
				if errs[1200] != nil {
					failsAs(t, errs[1200], carry.NotSent, fdengine.ErrNotSent)
					require.NoError(t, errors.Join(append(errs[:1200:1200], errs[1201:]...)...))
					require.Equal(t, 1499, r.server.Executed())
				}
				for _, c := range echoes("after", 20, carry.NoRetry) {
					require.NoError(t, r.Do(bg, c))
					require.Equal(t, c.Token, c.Reply)
				}
				require.Equal(t, 1, r.server.Conns())
			})
		}
	})
}
