package inorder

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shards is a pipeline Source with two engines whose servers redirect to each other. Each command
// is sent as its name followed by its index in the pipeline.
type shards struct {
	engines [2]*fdengine.Engine
	cmds    []*scripted.Cmd
	args    []command.Args
	policy  retry.Policy
	routed  int // number of calls of Home

	mu  sync.Mutex
	ran []int // indexes of the executed commands, in execution order
}

// withShards runs f in a synctest bubble. The servers call fault to choose the action for each
// command that they receive.
func withShards(t *testing.T, o fdengine.Options, fault func(*scripted.ServerConn) scripted.Action, f func(t *testing.T, s *shards)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shards{policy: retry.NewPolicy(o)}
		script := func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
			s.mu.Lock()
			defer s.mu.Unlock()
			a := fault(c)
			if a.Refuse == "" && !a.DropBefore {
				i, _ := strconv.Atoi(req.Token())
				s.ran, a.Reply = append(s.ran, i), scripted.AppendBulk(nil, strconv.Itoa(len(s.ran)))
			}
			return a
		}
		for i := range s.engines {
			server, network := scripted.New(scripted.Options{Script: script}), new(memnet.Network)
			defer server.Close()
			l, err := network.Listen("server")
			require.NoError(t, err)
			server.Serve(l)
			leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) { return network.Dial(ctx, "", "server") })
			defer leaser.Close()
			o.Protocol = scripted.NewProtocol
			o.Leaser = leaser
			o.Rerouter = redirectTo{s, 1 - i}
			s.engines[i], err = fdengine.New(o)
			require.NoError(t, err)
			defer func() { _ = s.engines[i].Close(); <-s.engines[i].Done() }()
		}
		f(t, s)
		synctest.Wait()
		for _, e := range s.engines {
			stats := e.Stats()
			require.Equal(t, stats.Accepted, stats.Settled+stats.Moved)
			require.Zero(t, stats.QueueCommands)
		}
	})
}

type redirectTo struct {
	*shards
	index int
}

func (r redirectTo) Reroute(fdengine.Hint) *fdengine.Engine { return r.engines[r.index] }

// do runs a pipeline whose commands are separated by semicolons.
func (s *shards) do(t *testing.T, pipeline string) []error {
	b := Batch{Source: s, Engine: s.engines[0]}
	for i, line := range strings.Split(pipeline, ";") {
		words := strings.Fields(line)
		args, _, err := command.Split(scripted.AppendRequest(nil, words...))
		require.NoError(t, err)
		entry, _ := command.Lookup(&args)
		cmd := &scripted.Cmd{Verb: words[0], Token: strconv.Itoa(i), Traits: fdengine.Spec{Class: entry.Class}}
		if entry.Overwrites { // as with RetrySets
			cmd.Traits.Class = fdengine.Replay
		}
		s.args, s.cmds = append(s.args, args), append(s.cmds, cmd)
		b.Add(cmd)
	}
	later := command.NewFootprints(false)
	for i := len(s.cmds) - 1; i >= 0; i-- {
		if e, args := s.Describe(i); !e.IsRead() {
			later.Add(e, args)
		} else if later.Conflicts(e, args) {
			b.NoReplay(i)
		}
	}
	call, errs := s.policy.Begin(fdengine.Spec{}), make([]error, len(s.cmds))
	require.Equal(t, b.Do(t.Context(), &call, errs) != nil, errors.Join(errs...) != nil)
	return errs
}

func (s *shards) Describe(i int) (*command.Entry, *command.Args) {
	e, _ := command.Lookup(&s.args[i])
	return e, &s.args[i]
}

func (s *shards) Home(int) *fdengine.Engine {
	s.routed++
	if s.engines[0].Stats().State == "closed" {
		return s.engines[1]
	}
	return s.engines[0]
}

func (s *shards) Left(e *fdengine.Engine, err error) bool {
	return e == s.engines[0] && errors.Is(err, fdengine.ErrClosed) && errors.Is(err, fdengine.ErrNotSent)
}

func (s *shards) Refused(err error) bool {
	return fdengine.FateOf(err) == fdengine.Answered && err != nil
}
func (s *shards) Fail(i int, _ error) { s.cmds[i].Reply = "" }

// faultSequence returns a fault function that applies the space-separated faults to successive commands.
// "-" runs the command, "cut" runs it and closes the connection, and any other word is an error
// code with which to refuse it.
func faultSequence(faults string) func(*scripted.ServerConn) scripted.Action {
	left := strings.Fields(faults)
	return func(*scripted.ServerConn) scripted.Action {
		fault := "-"
		if len(left) > 0 {
			fault, left = left[0], left[1:]
		}
		switch fault {
		case "-":
			return scripted.Action{}
		case "cut":
			return scripted.DropAfter()
		}
		return scripted.Refuse(fault + " 1 other:1")
	}
}

func TestRefusedCommandsRunInOrderOrFail(t *testing.T) {
	for name, tc := range map[string]struct {
		pipeline, faults string
		ran              string
		outcomes         string // per command: . success, o overtaken (NotSent), O overtaken (MaybeExecuted), ? in doubt
	}{
		"a write after a refused write":    {"DEL k j; SET k 0", "TRYAGAIN", "SET", "o."},
		"a write after a refused read":     {"GET k; SET k 0", "TRYAGAIN", "SET", "o."},
		"a read after a refused write":     {"INCR k; GET k", "BUSY", "GET INCR GET", ".."},
		"only the later one is refused":    {"GET k; SET k 0", "- TRYAGAIN", "GET SET", ".."},
		"the first is refused more often":  {"DEL k; INCR k; DECR k", "TRYAGAIN TRYAGAIN TRYAGAIN BUSY BUSY", "DEL INCR DECR", "..."},
		"other keys do not matter":         {"DEL k; SET j 0; INCR k", "TRYAGAIN - TRYAGAIN", "SET DEL INCR", "..."},
		"the server finishes loading":      {"DEL k; INCR j; SET k 0", "LOADING LOADING", "SET INCR", "o.."},
		"a demoted primary still reads":    {"INCR k; GET k; DEL k", "READONLY - READONLY", "GET INCR GET DEL", "..."},
		"a mix of refusals":                {"INCR k; DECR k; DEL k", "READONLY BUSY READONLY", "INCR DECR DEL", "..."},
		"a mix of redirects":               {"INCR k; DECR k; DEL k", "MOVED BUSY MOVED", "INCR DECR DEL", "..."},
		"a read between both":              {"INCR k; MGET k j; DEL j", "TRYAGAIN", "MGET DEL INCR", ".O."},
		"a flush after a refused write":    {"SET k 0; FLUSHDB", "BUSY", "FLUSHDB", "o."},
		"keys that a pattern names":        {"SORT l GET w* STORE d; DEL w1", "BUSY", "DEL", "o."},
		"messages of one channel":          {"PUBLISH c a; PUBLISH c b", "BUSY", "PUBLISH", "o."},
		"a lost write after a refusal":     {"DEL k; INCR k", "BUSY cut", "INCR", "o?"},
		"a replayed write after it":        {"INCR k; SET k 0", "BUSY cut", "SET SET", "o."},
		"a failover cuts a replayed write": {"SET k 1; SET k 2", "READONLY cut", "SET SET SET", ".."},
		"it may have changed the reply":    {"INCR k; SET k 2", "READONLY cut", "SET SET", "o."},
		"a failover cuts another write":    {"SET k 1; INCR k", "READONLY cut", "INCR", "o?"},
		"a lost read after it":             {"INCR k; GET k", "BUSY cut", "GET INCR GET", ".."},
		"a replay before a lost write":     {"DEL j; SET k 0; INCR k", "BUSY cut", "SET SET DEL", "..?"},
	} {
		t.Run(name, func(t *testing.T) {
			withShards(t, fdengine.Options{}, faultSequence(tc.faults), func(t *testing.T, s *shards) {
				var outcomes string
				for i, err := range s.do(t, tc.pipeline) {
					switch overtaken := errors.Is(err, ErrOvertaken); {
					case err == nil:
						outcomes += "."
						require.Equal(t, fmt.Sprint(lastIndex(s.ran, i)), s.cmds[i].Reply, "it has the reply of its last run")
						continue
					case overtaken && errors.Is(err, fdengine.ErrNotSent):
						outcomes += "o"
					case overtaken:
						outcomes += "O"
					default:
						outcomes += "?"
					}
					require.Empty(t, s.cmds[i].Reply)
				}
				var ran []string
				for _, i := range s.ran {
					ran = append(ran, s.cmds[i].Verb)
				}
				require.Equal(t, tc.ran+" "+tc.outcomes, strings.Join(ran, " ")+" "+outcomes)
			})
		})
	}
}

func lastIndex(ran []int, cmd int) int {
	for at, i := range slices.Backward(ran) {
		if i == cmd {
			return at
		}
	}
	return -1
}

// The commands that are not written yet must not overtake those that were refused.
func TestLongPipelineKeepsItsOrder(t *testing.T) {
	const n = 8300 // more than the engine submits at once
	for refusal, refused := range map[string]func(arrival int, c *scripted.ServerConn) bool{
		"READONLY": func(_ int, c *scripted.ServerConn) bool { return c.Index() == 0 },
		"BUSY":     func(arrival int, _ *scripted.ServerConn) bool { return arrival > 8000 && arrival <= 8192 },
	} {
		arrivals := 0
		fault := func(c *scripted.ServerConn) (a scripted.Action) {
			arrivals++
			if refused(arrivals, c) {
				a.Refuse = refusal
			}
			return a
		}
		withShards(t, fdengine.Options{}, fault, func(t *testing.T, s *shards) {
			require.NoError(t, errors.Join(s.do(t, strings.Repeat(";INCR k", n)[1:])...), refusal)
			require.True(t, len(s.ran) == n && slices.IsSorted(s.ran), refusal)
		})
	}
}

// Each round of resends visits all commands, so the number of rounds must not grow with the
// pipeline's length.
func TestSmallWindowKeepsRecoveryLinear(t *testing.T) {
	for _, refusal := range []string{"MOVED 1 other:1", "BUSY"} {
		for _, format := range []string{";INCR k%.0s", ";INCR k%s"} {
			n := tally.Count(150, 400)
			arrivals := 0
			fault := func(*scripted.ServerConn) scripted.Action { arrivals++; return scripted.Refuse(refusal) }
			withShards(t, fdengine.Options{Window: 1, MaxOutage: time.Millisecond}, fault, func(t *testing.T, s *shards) {
				var pipeline string
				for i := range n {
					pipeline += fmt.Sprintf(format, fmt.Sprint(i))
				}
				s.do(t, pipeline[1:])
				require.Less(t, s.routed, 10*n, "%s%s", refusal, format)
				require.Less(t, arrivals, 10*n, "%s%s", refusal, format)
			})
		}
	}
}

// If a resend has more commands than the window and one is refused, the rest must not be sent on
// the next connection ahead of it.
func TestRefusedResendStopsWithItsConnection(t *testing.T) {
	withShards(t, fdengine.Options{Window: 1}, faultSequence("BUSY - READONLY"), func(t *testing.T, s *shards) {
		require.NoError(t, errors.Join(s.do(t, "INCR k; INCR k; INCR k; INCR k")...))
		require.Equal(t, []int{0, 1, 2, 3}, s.ran)
	})
}

func TestPipelineWaitsOutOneOutage(t *testing.T) {
	for name, tc := range map[string]struct {
		refusal, format string
		window          int
	}{
		"one key":         {"BUSY", ";INCR k%.0s", 0},
		"many keys":       {"BUSY", ";INCR k%s", 0},
		"one at a time":   {"BUSY", ";INCR k%s", 1},
		"new connections": {"READONLY", ";INCR k%s", 1},
		"redirects":       {"MOVED 1 other:1", ";INCR k%.0s", 0},
	} {
		arrivals := 0
		fault := func(*scripted.ServerConn) scripted.Action { arrivals++; return scripted.Refuse(tc.refusal) }
		withShards(t, fdengine.Options{Window: tc.window}, fault, func(t *testing.T, s *shards) {
			n := tally.Count(6, 20)
			var pipeline string
			for i := range n {
				pipeline += fmt.Sprintf(tc.format, fmt.Sprint(i))
			}
			began := time.Now()
			for _, err := range s.do(t, pipeline[1:]) {
				require.NotEqual(t, fdengine.MaybeExecuted, fdengine.FateOf(err), name)
				require.Error(t, err, name)
			}
			require.InDelta(t, 30, time.Since(began).Seconds(), 1, name)
			require.Less(t, arrivals, n*600, "%s: it backs off", name)
		})
	}
}

func TestRejectedResendReportsEarlierSends(t *testing.T) {
	withShards(t, fdengine.Options{}, faultSequence("BUSY"), func(t *testing.T, s *shards) {
		time.AfterFunc(time.Nanosecond, func() { _, _ = s.engines[0].Close(), s.engines[1].Close() }) // during the backoff
		e, ok := errors.AsType[*fdengine.CallError](s.do(t, "INCR k")[0])
		require.True(t, ok)
		require.ErrorIs(t, e, fdengine.ErrClosed)
		require.Equal(t, 1, e.Sends)
	})
}

func TestOvertakenCommandFailsWithoutBackoff(t *testing.T) {
	withShards(t, fdengine.Options{}, faultSequence("BUSY"), func(t *testing.T, s *shards) {
		began := time.Now()
		require.ErrorIs(t, s.do(t, "DEL k; INCR k")[0], ErrOvertaken)
		require.Zero(t, time.Since(began))
	})
}

func TestPipelineIsReroutedAfterShardRemoval(t *testing.T) {
	withShards(t, fdengine.Options{}, faultSequence(""), func(t *testing.T, s *shards) {
		require.NoError(t, s.engines[0].Close())
		require.NoError(t, errors.Join(s.do(t, "INCR k; DECR k")...))
		require.Equal(t, []int{0, 1}, s.ran)
	})
}

var (
	firstSeed = flag.Uint64("order.seed", 1, "the first seed of the random pipelines")
	seeds     = flag.Uint64("order.pipelines", 50, "how many there are")
)

// Under random refusals, redirects and lost connections, the successful commands take effect in
// order, every reported fate is accurate, and no command runs more often than allowed.
func TestRandomFaultsKeepOrderAndFates(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		random := rand.New(rand.NewPCG(seed, 0))
		var lines []string
		for range 2 + random.IntN(10) {
			lines = append(lines, fmt.Sprintf([]string{"INCR k%d", "SET k%d 0", "GET k%d", "DEL k%d k0"}[random.IntN(4)], random.IntN(4)))
		}
		var faults string
		for range random.IntN(25) {
			faults += " " + []string{"-", "-", "BUSY", "BUSY", "MOVED", "MOVED", "READONLY", "cut"}[random.IntN(8)]
		}
		pipeline := strings.Join(lines, ";")
		about := fmt.Sprintf("seed %d: %s under%s", seed, pipeline, faults)
		o := fdengine.Options{Window: []int{0, 1, 3}[random.IntN(3)], Queue: []int{0, 1}[random.IntN(2)]}
		withShards(t, o, faultSequence(faults), func(t *testing.T, s *shards) {
			errs := s.do(t, pipeline)
			for i, err := range errs {
				e, args := s.Describe(i)
				runs := len(slices.DeleteFunc(slices.Clone(s.ran), func(j int) bool { return j != i }))
				require.True(t, err != nil || runs > 0, about)
				require.False(t, errors.Is(err, fdengine.ErrNotSent) && runs > 0, "%s: command %d ran: %v", about, i, err)
				require.True(t, e.IsRead() || runs <= 1 || e.Overwrites && runs <= 4, about)
				this := command.NewFootprints(false)
				this.Add(e, args)
				for j := i + 1; j < len(errs) && err == nil; j++ {
					if errs[j] == nil && this.Conflicts(s.Describe(j)) {
						require.Less(t, lastIndex(s.ran, i), lastIndex(s.ran, j), "%s: %d and %d in %v", about, i, j, s.ran)
					}
				}
			}
		})
	}
}
