package fdengine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// errAny stands for any error in a table of outcomes.
var errAny = errors.New("any error")

// specOutcome is the Spec of a command, and what its error must match.
type specOutcome struct {
	spec fdengine.Spec
	want error
}

// refusesFirst is a server that answers the first send of each token with an error line.
func refusesFirst(line string) scripted.Options {
	return scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return first(1, scripted.Refuse(line))(req.Attempt)
	}}
}

// loseReplies makes the server run the commands of the next millisecond, and close without a reply.
func loseReplies(r *rig) {
	r.server.FreezeReplies(true)
	time.AfterFunc(ms, r.server.CloseConns)
	time.AfterFunc(2*ms, func() { r.server.FreezeReplies(false) })
}

// outageFor closes the connection, and refuses new ones for d.
func outageFor(r *rig, d time.Duration) {
	r.server.RefuseConns(true)
	r.server.CloseConns()
	time.AfterFunc(d, func() { r.server.RefuseConns(false) })
	synctest.Wait()
}

// A command is treated as its own Spec says, whatever its neighbors and the commands before it said.
func TestEachCommandKeepsItsOwnSpec(t *testing.T) {
	type spec = fdengine.Spec
	for name, c := range map[string]struct {
		routes []route
		server scripted.Options
		fault  func(*rig)
		cmds   []specOutcome
	}{
		"Class and Budget": {routes: specRoutes, fault: loseReplies, cmds: []specOutcome{
			{spec{}, fdengine.ErrMaybeExecuted},
			{spec{Class: carry.Replay}, nil},
			{spec{Class: carry.Replay, Budget: -1}, fdengine.ErrBudget},
			{spec{Class: carry.Replay}, nil},
			{spec{}, fdengine.ErrMaybeExecuted},
			{spec{Class: carry.Replay + 1}, fdengine.ErrNotSent},
		}},
		"Opaque": {routes: retryingRoutes, server: refusesFirst("BUSY"), cmds: []specOutcome{
			{spec{}, nil}, {spec{Opaque: true}, errAny}, {spec{}, nil},
		}},
		"FailFast": {routes: specRoutes, fault: func(r *rig) { outageFor(r, time.Second) }, cmds: []specOutcome{
			{spec{}, nil}, {spec{FailFast: true}, fdengine.ErrUnavailable}, {spec{}, nil},
		}},
		"Timeout": {routes: specRoutes, fault: func(r *rig) { r.conn(0).In().Delay(time.Second) }, cmds: []specOutcome{
			{spec{}, nil},
			{spec{Timeout: 990 * ms}, fdengine.ErrTimeout},
			{spec{Timeout: 1010 * ms}, nil},
			{spec{Timeout: 990 * ms}, fdengine.ErrTimeout},
			{spec{}, nil},
		}},
		"Atomic": {routes: specRoutes, cmds: []specOutcome{
			{spec{}, nil}, {spec{Atomic: true}, errNotAtomic}, {spec{}, nil}, {spec{FailFast: true}, nil},
		}},
		"Frames and Skip": {routes: specRoutes, cmds: []specOutcome{
			{spec{}, nil}, {spec{Frames: 3, Skip: 2}, nil}, {spec{}, nil},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			leaser := new(notAtomicLeaser)
			forEachRoute(t, c.routes, setup{Server: c.server, Engine: fdengine.Options{Leaser: leaser}}, func(t *testing.T, r *rig, via route) {
				leaser.Leaser = r.leaser
				require.NoError(t, r.Ping(bg))
				unusual := spec{Class: carry.Replay, Opaque: true, Atomic: true, FailFast: true, Budget: 9, Frames: 2, Skip: 1, Timeout: ms}
				require.ErrorIs(t, via.send(r, &scripted.Cmd{Token: "unusual", Traits: unusual})[0], errNotAtomic)

				synctest.Wait()
				if c.fault != nil {
					c.fault(r)
				}
				requireSpecOutcomes(t, r, via, c.cmds)
			})
		})
	}
}

func requireSpecOutcomes(t *testing.T, r *rig, via route, all []specOutcome) {
	cmds := make([]*scripted.Cmd, len(all))
	for i, c := range all {
		skipped := slices.Repeat([][]string{{"ECHO", "skipped"}}, c.spec.Skip)
		cmds[i] = &scripted.Cmd{Token: itoa(i), Args: []string{"value"}, Prefix: skipped, Traits: c.spec}
	}

	for i, err := range via.send(r, cmds...) {
		switch want := all[i].want; want {
		case nil:
			require.NoError(t, err, "command %d", i)
			require.Equal(t, string(scripted.AppendBulk(nil, cmds[i].Token)), cmds[i].Raw)
		case errAny:
			require.Error(t, err, "command %d", i)
		default:
			require.ErrorIs(t, err, want, "command %d", i)
		}

		if fdengine.FateOf(err) == carry.NotSent {
			require.Zero(t, r.server.Executions(cmds[i].Token))
		}
	}
}

// judgesItself is an attempt.Encoder whose command has a Verdict method.
type judgesItself struct {
	encodesItself
	judging *scripted.JudgingCmd
}

func (c judgesItself) Describe() (fdengine.Command, attempt.Traits) {
	return c.judging, attempt.Traits{Flags: attempt.Flags{Judges: true}}
}

// A command's own Verdict decides about its reply, and about no other, also in the middle of a batch.
func TestOwnVerdictAppliesOnEachRoute(t *testing.T) {
	for _, send := range []sendFunc{sendByDo, sendBySubmit, sendByBatch} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			retryOnce := func(token string) *scripted.JudgingCmd {
				verdict := fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
				return &scripted.JudgingCmd{Cmd: *scripted.Echo(token), Judge: func([]byte, bool) fdengine.Verdict {
					defer func() { verdict = fdengine.Verdict{} }()
					return verdict
				}}
			}
			plain := func(token string) fdengine.Command { return encodesItself{scripted.Echo(token)} }
			encoder := retryOnce("encoder")

			cmds := []fdengine.Command{plain("a"), retryOnce("user's"), plain("b"), judgesItself{encodesItself{&encoder.Cmd}, encoder}}
			require.NoError(t, errors.Join(send(r, cmds)...))
			require.NoError(t, errors.Join(send(r, slices.Repeat([]fdengine.Command{plain("c")}, 4))...))
			require.Equal(t, map[string]int{"a": 1, "user's": 2, "b": 1, "encoder": 2, "c": 4}, r.server.AllExecutions())
		})
	}
}

// A command's Preamble decides its fate after a partial write, also in the middle of a batch.
func TestPreambleAppliesInABatch(t *testing.T) {
	request := string(scripted.AppendRequest(nil, "ECHO", "c"))
	for written, want := range map[int]error{3: nil, 4: fdengine.ErrMaybeExecuted} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().CutAfter(int64(len(request)+written), memnet.Cut{})

			errs := sendByBatch(r, []fdengine.Command{scripted.ReplayEcho("a"), &preambleCmd{lineCmd{request: request}, 3}})
			require.NoError(t, errs[0])
			require.ErrorIs(t, errs[1], want)
		})
	}
}

// Gate and OnReply see each command as it was submitted, and the Observer gets its name and duration.
func TestHooksSeeEachCommandOnEachRoute(t *testing.T) {
	const roundTrip = 30 * ms
	for _, hook := range []string{"Gate", "OnReply", "Observer"} {
		routes := slices.Concat(specRoutes, routesNamed("encoded"))
		var seen []string
		var o fdengine.Options
		switch hook {
		case "Gate":
			routes = specRoutes
			o.Gate = func(_ context.Context, cmd fdengine.Command) error {
				_, isEncoder := cmd.(encodesItself)
				assert.False(t, isEncoder)
				seen = append(seen, fdengine.NameOf(cmd))
				return nil
			}
		case "OnReply":
			o.OnReply = func(request []byte) {
				words, n, _ := scripted.ParseRequest(request)
				assert.Len(t, request, n)
				assert.Equal(t, []string{"token", "value"}, words[1:])
				seen = append(seen, words[0])
			}
		case "Observer":
			o.Observer = fdengine.ObserverFunc(func(ev fdengine.Event) {
				for _, s := range ev.Samples {
					assert.Equal(t, fdengine.Sample{Command: s.Command, Took: roundTrip, Fate: carry.Answered}, s)
					seen = append(seen, s.Command)
				}
			})
		}

		slow := func(_ int, _, server *memnet.Conn) error {
			server.Out().Delay(roundTrip)
			return nil
		}
		forEachRoute(t, routes, setup{Engine: o, OnDial: slow}, func(t *testing.T, r *rig, via route) {
			conn, err := r.leaser.Lease(bg) // the handshake must not count as a command's time
			require.NoError(t, err)
			r.leaser.Put(conn)

			for _, verbs := range []string{"A B C D E", "F G H"} {
				seen = nil
				var cmds []*scripted.Cmd
				for verb := range strings.FieldsSeq(verbs) {
					cmds = append(cmds, &scripted.Cmd{Verb: verb, Token: "token", Args: []string{"value"}})
				}

				require.NoError(t, errors.Join(via.send(r, cmds...)...))
				synctest.Wait()
				require.Equal(t, strings.Fields(verbs), seen, hook)
			}
		})
	}
}
