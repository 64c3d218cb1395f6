package redis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// playPipeline runs a random pipeline with a fault injected at one command, and returns the results
// and the requests that the server received. If gated is set, a Gate forces the pipeline to use one
// call per command. Otherwise the commands are encoded as they are queued.
func playPipeline(t *testing.T, seed uint64, gated bool) (seen []string) {
	random := rand.New(rand.NewPCG(seed, 2))
	n := 2 + random.IntN(12)
	victim, arrivals := random.IntN(n), 0
	fault := []scripted.Action{
		{}, {DropAfter: true}, {DropBefore: true}, {Stall: true}, {Refuse: "WRONGTYPE no"}, {Refuse: "LOADING soon"}, {Refuse: "BUSY script"},
		{Reply: []byte("$-1\r\n")},
	}[seed%8]
	fault.Delay = time.Millisecond
	var received []string
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		received = append(received, fmt.Sprintf("%.20q %d", req.Args, len(strings.Join(req.Args, ""))))
		arrivals++
		if arrivals == victim+1 {
			return fault
		}
		return scripted.Action{}
	}}
	var o Options
	if gated {
		o.Engine.Gate = func(context.Context, fdengine.Command) error { return nil }
	}
	settings := CallOptions{Retry: Retry(random.IntN(4)), Budget: random.IntN(3) - 1, Timeout: time.Duration(random.IntN(2)) * time.Second}
	bubble(t, server, o, func(t *testing.T, r *rig) {
		p := r.With(settings).Pipeline()
		var results []func() (string, error)
		for range n {
			key, value := fmt.Sprint(random.IntN(4)), strings.Repeat("v", []int{1, 400, 3000}[random.IntN(3)])
			if random.IntN(40) == 0 {
				value = strings.Repeat("v", []int{largeEncoded, 300 << 10}[random.IntN(2)]) // one write, or two
			}
			switch random.IntN(9) {
			case 0:
				results = append(results, textOf(p.Set(key, value)))
			case 1:
				results = append(results, textOf(p.SetBytes(key, []byte(value))))
			case 2:
				results = append(results, textOf(p.MSet(key, value, "other", value)))
			case 3:
				results = append(results, textOf(p.RPush(key, value, "a", value, "b", "c", "d", "e", "f", "g")))
			case 4:
				results = append(results, textOf(p.GetBytes(key)))
			case 5:
				results = append(results, textOf(p.Do("get", key)))
			case 6:
				results = append(results, textOf(p.Del([]string{key}[:min(random.IntN(4), 1)]...)))
			default:
				results = append(results, textOf(p.Get(key)))
			}
		}
		require.Equal(t, n, p.Len())
		seen = append(seen, fmt.Sprint(p.Exec(bg)))
		for _, result := range results {
			value, err := result()
			seen = append(seen, fmt.Sprint(value, err, fdengine.FateOf(err)))
		}
		synctest.Wait()
		r.server.CloseConns()
	})
	return append(seen, received...)
}

func TestEncodedPipelineMatchesIndividualCalls(t *testing.T) {
	for seed := range uint64(sized(24, 400)) {
		seed += *pipelineSeed
		require.Equal(t, playPipeline(t, seed, true), playPipeline(t, seed, false), "seed %d", seed)
	}
}

func TestEncodedReadIsNotReplayedAfterWriteInLaterPart(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{DropAfter: req.Token() == "k" && req.Attempt == 1}
	}}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		exposed, safe := p.Get("k"), p.Get("other")
		for range attempt.PartCommands {
			p.Set("filler", "v")
		}
		last := p.Set("k", "v")
		require.ErrorIs(t, p.Exec(bg), fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, exposed.Err(), fdengine.ErrMaybeExecuted)
		require.Equal(t, "other", safe.Val())
		require.NoError(t, last.Err())
	})
}

func TestEncodedPipelineRejectsOnlyTheOversizedCommand(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: fdengine.Options{MaxRequest: 1000}}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		before := p.Get("a")
		large := p.Set("b", strings.Repeat("v", 1000))
		after := p.Get("c")
		require.ErrorIs(t, p.Exec(bg), fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, large.Err(), fdengine.ErrTooLarge)
		require.ErrorIs(t, large.Err(), fdengine.ErrNotSent)
		require.Equal(t, "ac", before.Val()+after.Val())
		require.EqualValues(t, 1, r.Stats().Engine.Rejected)
	})
}

func TestCanceledEncodedPipelineKeepsItsRequests(t *testing.T) {
	var requests []string
	o := Options{Engine: fdengine.Options{OnReply: func(request []byte) { requests = append(requests, string(request)) }}}
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReplies(true)
		var want []string
		for round := range 3 {
			p := r.Pipeline()
			key := fmt.Sprint("k", round)
			value := strings.Repeat(fmt.Sprint(round), 384)
			result := p.Set(key, value)
			want = append(want, string(scripted.AppendRequest(nil, "SET", key, value)))
			ctx, cancel := context.WithTimeout(bg, time.Millisecond)
			require.ErrorIs(t, p.Exec(ctx), context.DeadlineExceeded)
			require.ErrorIs(t, result.Err(), fdengine.ErrMaybeExecuted)
			cancel()
		}
		r.server.FreezeReplies(false)
		synctest.Wait()
		require.Equal(t, want, requests[1:])
	})
}

func TestPipelineSurvivesACommandThatIsNeverQueued(t *testing.T) {
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		for round := range 4 {
			results := []*Result[string]{p.Get("a")}
			opSET.beginIn(p, keepFrame).str("b") // as if its encoder had panicked
			if round%2 == 0 {
				results = append(results, p.Get("a"))
			}
			require.NoError(t, p.Exec(bg))
			for _, result := range results {
				require.Equal(t, "a", result.Val())
			}
		}
		require.Equal(t, strings.Fields("a a a a a a"), r.server.Order())
	})
}

type commandNames struct{ names chan string }

func (c commandNames) Observe(ev fdengine.Event) {
	for _, s := range ev.Samples {
		c.names <- s.Command
	}
}

func TestObserverSeesEachCommandOfAnEncodedPipeline(t *testing.T) {
	observer := commandNames{make(chan string, 3)}
	bubble(t, scripted.Options{}, Options{Engine: fdengine.Options{Observer: observer}}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		p.Set("a", "v")
		p.Get("a")
		p.Do("echo", "a")
		require.NoError(t, p.Exec(bg))
	})
	require.Equal(t, []string{"SET", "GET", "echo"}, []string{<-observer.names, <-observer.names, <-observer.names})
}

// A queued command retains only its encoded bytes and a few machine words.
func TestQueuedCommandsTakeLittleMemory(t *testing.T) {
	c, err := New(Options{Addr: "127.0.0.1:1"}) // the client never dials
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	const commands = 200_000
	for name, view := range map[string]*Client{"plain": c, "traced": c.WithTracer(idleTracer)} {
		heap() // a second collection empties the pools
		p := view.Pipeline()
		value := strings.Repeat("v", 512)
		before := heap()
		for range commands {
			p.Set("key", value)
		}
		require.Less(t, (heap()-before)/commands, len(value)+256, name)
		p.Discard()
	}
}
