package fdengine_test

import (
	"context"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// streamMethods are the ways to send one command through a Stream, and to wait for its outcome.
var streamMethods = map[string]func(s *fdengine.Stream, cmd fdengine.Command) error{
	"Do": func(s *fdengine.Stream, cmd fdengine.Command) error { return s.Do(bg, cmd) },
	"Submit": func(s *fdengine.Stream, cmd fdengine.Command) error {
		return awaitCompletion(func(done fdengine.Completion) error { return s.Submit(bg, cmd, done) })
	},
	"TrySubmit": func(s *fdengine.Stream, cmd fdengine.Command) error {
		return awaitCompletion(func(done fdengine.Completion) error { return s.TrySubmit(cmd, done) })
	},
}

func awaitCompletion(submit func(done fdengine.Completion) error) error {
	outcome := make(chan error, 1)
	if err := submit(fdengine.CompletionFunc(func(_ fdengine.Command, err error) { outcome <- err })); err != nil {
		return err
	}
	return <-outcome
}

type spanKey struct{}

// The tracing hook ends once for each command, with its result, and the command uses the hook's context.
func TestStreamTracesEachCommandOnce(t *testing.T) {
	for name, send := range streamMethods {
		var gated []string
		gate := func(ctx context.Context, _ fdengine.Command) error {
			span, _ := ctx.Value(spanKey{}).(string)
			gated = append(gated, span)
			return nil
		}

		bubble(t, setup{Engine: fdengine.Options{Gate: gate}}, func(t *testing.T, r *rig) {
			var ended []error
			s := r.Stream()
			s.Trace(func(ctx context.Context, cmd fdengine.Command) (context.Context, func(error)) {
				return context.WithValue(ctx, spanKey{}, cmd.(*scripted.Cmd).Token), func(err error) { ended = append(ended, err) }
			})

			results := []error{
				send(s, scripted.Echo("succeeds")),
				send(s, &scripted.Cmd{Token: "fails", DecodeErr: io.EOF}),
				send(s, &scripted.Cmd{Token: "rejected", EncodeErr: io.EOF}),
			}
			failsAs(t, s.Submit(bg, scripted.Echo("no completion"), nil), carry.NotSent)
			require.NoError(t, s.Close())
			results = append(results, send(s, scripted.Echo("closed")))

			require.NoError(t, results[0], name)
			failsAs(t, results[3], carry.NotSent, fdengine.ErrClosed)
			require.Equal(t, results, ended, name)
			require.Equal(t, []string{"succeeds", "fails", "rejected"}, gated, name)
			require.NoError(t, s.Flush(bg))
		})
	}
}

func TestPanicInATraceSparesTheCompletion(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		s := r.Stream()
		s.Trace(func(ctx context.Context, _ fdengine.Command) (context.Context, func(error)) {
			return ctx, func(error) { panic("bug") }
		})

		done := &outcomes{}
		cmd := scripted.Echo("c")
		submitAll(t, s, done, cmd)
		require.NoError(t, s.Flush(bg))
		ok(t, done, cmd)
	})
}

// An error or a panic in pick rejects only that command. TrySubmit does not let pick wait.
func TestFailedPickRejectsItsCommand(t *testing.T) {
	for name, send := range streamMethods {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			s := fdengine.NewStream(func(ctx context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
				assert.Equal(t, name == "TrySubmit", ctx.Err() != nil, name)
				switch cmd.(*scripted.Cmd).Token {
				case "fails":
					return nil, io.EOF
				case "panics":
					panic(io.EOF)
				}
				return r.Engine, nil
			})

			failsAs(t, send(s, scripted.Echo("fails")), carry.NotSent, io.EOF)
			failsAs(t, send(s, scripted.Echo("panics")), carry.NotSent, io.EOF)
			require.NoError(t, s.Flush(bg), "the stream has no engine yet")
			require.NoError(t, s.Reset())
			require.NoError(t, send(s, scripted.Echo("c")))
		})
	}
}

// A stream follows pick only while none of its commands is pending and it is not broken.
func TestStreamKeepsItsEngineUntilReset(t *testing.T) {
	server := script{"slow": always(scripted.Delay(ms)), "lost": always(scripted.DropAfter())}.options()
	twoEngines(t, setup{Server: server}, setup{}, func(t *testing.T, p *pair) {
		picked := p.a.Engine
		s := fdengine.NewStream(func(context.Context, fdengine.Command) (*fdengine.Engine, error) { return picked, nil })
		submitAll(t, s, &outcomes{}, scripted.Echo("slow"))

		picked = p.b.Engine
		failsAs(t, s.Do(bg, scripted.Echo("lost")), carry.MaybeExecuted)
		require.ErrorIs(t, s.Flush(bg), fdengine.ErrStreamBroken)
		failsAs(t, s.Do(bg, scripted.Echo("after the gap")), carry.NotSent, fdengine.ErrStreamBroken)

		require.NoError(t, s.Reset())
		require.NoError(t, s.Do(bg, scripted.Echo("after Reset")))
		require.Equal(t, []string{"slow", "lost"}, p.a.server.Order())
		require.Equal(t, []string{"after Reset"}, p.b.server.Order())
	})
}

// A command that fails in flight or in the queue stops its stream, also during a Shutdown, and also if
// the intact stream was reset meanwhile.
func TestTimeoutStopsItsStream(t *testing.T) {
	for _, fate := range []carry.Fate{carry.MaybeExecuted, carry.NotSent} {
		for name, meanwhile := range map[string]func(*rig, *fdengine.Stream){
			"nothing":  func(*rig, *fdengine.Stream) {},
			"Reset":    func(r *rig, s *fdengine.Stream) { require.NoError(r.t, s.Reset()) },
			"Shutdown": func(r *rig, _ *fdengine.Stream) { go r.Shutdown(bg) },
		} {
			bubble(t, setup{Engine: fdengine.Options{Window: 1}}, func(t *testing.T, r *rig) {
				s := r.Stream()
				done := &outcomes{}
				late := &scripted.Cmd{Token: "late", Traits: fdengine.Spec{Timeout: 100 * ms}}
				next := scripted.Echo("next")
				r.together(func() {
					if fate == carry.NotSent {
						submitAll(t, r, done, scripted.Echo("fills the window"))
					}
					submitAll(t, s, done, late, next)
					meanwhile(r, s)
					pass(time.Second)
				})

				require.ErrorIs(t, s.Flush(bg), fdengine.ErrStreamBroken, name)
				failed(t, done, late, fate, fdengine.ErrTimeout)
				failed(t, done, next, carry.NotSent, fdengine.ErrStreamBroken)
				require.Zero(t, r.server.Executions("next"))
			})
		}
	}
}

// All callers of Flush wait for all commands, each time, and a rejected command is not waited for.
func TestStreamFlushHasManyCallers(t *testing.T) {
	bubble(t, setup{Server: script{"slow": always(scripted.Delay(time.Second))}.options()}, func(t *testing.T, r *rig) {
		s := r.Stream()
		for range 2 {
			submitAll(t, s, &outcomes{}, scripted.Echo("slow"), scripted.Echo("slow"))
			require.Error(t, s.Submit(bg, emptyCmd{}, &outcomes{}))

			var callers sync.WaitGroup
			for _, flush := range []func(context.Context) error{s.Flush, s.Flush, r.Flush, r.Flush} {
				callers.Go(func() {
					assert.Equal(t, 2*time.Second, took(func() { assert.NoError(t, flush(contextFor(t, time.Minute))) }))
				})
			}
			callers.Wait()
		}
	})
}

// The module's clients see each command of a stream, even one that is then rejected.
func TestStreamShowsItsCommandsToItsClient(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		var seen []fdengine.Command
		s := r.Stream()
		enginehook.Observe(s, func(cmd fdengine.Command) { seen = append(seen, cmd) })

		cmd := scripted.Echo("c")
		require.NoError(t, s.Do(bg, cmd))
		require.Error(t, s.Submit(bg, emptyCmd{}, &outcomes{}))
		require.Equal(t, []fdengine.Command{cmd, emptyCmd{}}, seen)
	})
}
