package redis

import (
	"context"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const (
	readOnlyReply    = "READONLY You can't write against a read only replica."
	readOnlyInScript = readOnlyReply + " script: 1a2b, on @user_script:1."
)

// refusing configures a server that answers a request with the error that refusal returns, if any.
func refusing(refusal func(scripted.Request) string) scripted.Options {
	return scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{Refuse: refusal(req)}
	}}
}

// A script that has changed no key does not overtake the refused writes before it.
func TestRefusedScriptOvertakesNothing(t *testing.T) {
	for reply, overtakes := range map[string]bool{
		readOnlyInScript: false,
		"READONLY Can not run script with write flag on readonly replica":                          false,
		"ERR Error running script (call to f_1a2b): @user_script:1: @user_script: 1: -READONLY no": false,
		"NOREPLICAS Not enough good replicas to write. script: 1a2b, on @user_script:1.":           false,
		"NOSCRIPT No matching script. Please use EVAL.":                                            false,
		"TRYAGAIN raised after a write script: 1a2b, on @user_script:1.":                           true,
		"ERR raised after a write": true,
	} {
		server := refusing(func(req scripted.Request) string {
			switch {
			case req.Token() == "script":
				return reply
			case req.Attempt == 1:
				return readOnlyReply
			}
			return ""
		})
		bubble(t, server, Options{}, func(t *testing.T, r *rig) {
			p := r.Pipeline()
			set, script := p.Set("k", "v"), p.RunScript(NewScript("script"), []string{"other"})
			require.Error(t, p.Exec(bg))
			require.Equal(t, fdengine.Answered, fdengine.FateOf(script.Err()), reply)
			if overtakes {
				require.ErrorIs(t, set.Err(), ErrOvertaken, reply)
			} else {
				require.NoError(t, set.Err(), reply)
				require.Equal(t, []string{"k"}, r.server.Order())
			}
		})
	}
}

// A script that was refused halfway has run in part, also if its pipeline has no time left to resend it.
func TestPartlyRunScriptIsMaybeExecuted(t *testing.T) {
	replies := map[string]string{"first": "NOREPLICAS none", "script": readOnlyInScript}
	bubble(t, refusing(func(req scripted.Request) string { return replies[req.Token()] }), Options{}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		p.Set("first", "v")
		for range attempt.PartCommands - 1 {
			p.Set("k", "v")
		}
		script := p.RunScript(NewScript("script").AllowReplay(), nil)
		require.Error(t, p.Exec(bg))
		require.ErrorIs(t, script.Err(), fdengine.ErrMaybeExecuted)
	})
}

// While the server refuses, the rest of a pipeline stays outside the engine, and other callers pass.
func TestRefusedPipelineMeetsBackpressure(t *testing.T) {
	const room = 200
	length := sized(500, 1000)
	for _, refusal := range []string{"NOREPLICAS none", readOnlyReply} {
		var healthy atomic.Bool
		server := refusing(func(req scripted.Request) string {
			if req.Verb() == "SET" && !healthy.Load() {
				return refusal
			}
			return ""
		})
		bubble(t, server, Options{Engine: fdengine.Options{Window: room / 2, Queue: room / 2}}, func(t *testing.T, r *rig) {
			p, done := r.Pipeline(), make(chan error, 1)
			for i := range length {
				p.Set(strconv.Itoa(i), "v")
			}
			go func() { done <- p.Exec(bg) }()
			time.Sleep(time.Second)
			require.EqualValues(t, room, r.Stats().Engine.Accepted)
			require.NoError(t, r.Do(bg, Get("bystander")))
			healthy.Store(true)
			require.NoError(t, <-done)
			for i := range length {
				require.Equal(t, 1, r.server.Executions(strconv.Itoa(i)))
			}
		})
	}
}

// The commands behind one that stays refused pass through the queue in order, also in a Shutdown.
func TestOneRefusedCommandHoldsUpNoOtherKey(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == "stuck" {
			return scripted.Refuse("TRYAGAIN later")
		}
		return scripted.Delay(time.Millisecond)
	}}
	bubble(t, server, Options{Engine: fdengine.Options{Window: 5, Queue: 5}}, func(t *testing.T, r *rig) {
		p, done := r.Pipeline(), make(chan error, 1)
		p.Set("stuck", "v")
		var want []string
		for i := range sized(150, 500) {
			want = append(want, strconv.Itoa(i))
			p.Set(want[i], "v")
		}
		go func() { done <- p.Exec(bg) }()
		time.AfterFunc(50*time.Millisecond, func() { _, _ = r.Shutdown(bg) })
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
			s := r.Stats().Engine
			require.LessOrEqual(t, s.QueueCommands+s.InFlightCommands, 11)
		}
		require.Equal(t, want, r.server.Order())
		require.Equal(t, "TRYAGAIN", codeOf(<-done))
	})
}

// Each command names the outage, whether it was refused itself, halted or never accepted.
func TestDeadlineInABackoffKeepsTheRefusal(t *testing.T) {
	o := Options{Engine: fdengine.Options{Window: 2, Queue: 2}}
	bubble(t, refusing(func(scripted.Request) string { return readOnlyReply }), o, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		p := r.Pipeline()
		var results []*Status
		for i := range 30 {
			results = append(results, p.Set(strconv.Itoa(i%3), "v"))
		}
		require.ErrorIs(t, p.Exec(ctx), fdengine.ErrNotSent)
		for _, result := range results {
			require.ErrorIs(t, result.Err(), context.DeadlineExceeded)
			require.ErrorIs(t, result.Err(), fdengine.ErrUnavailable)
			require.Equal(t, "READONLY", codeOf(result.Err()))
		}
	})
}

// Small pipelines keep neither the key table nor the buffers of a large one allocated.
func TestPoolsKeepNoOutsizedAllocation(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // each pool then returns what was put last
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		canceled, cancel := context.WithCancel(bg) // the server would keep the requests
		cancel()
		exec := func(dels, valueSize int) {
			p, keys := r.Pipeline(), make([]string, 100)
			p.Get("a")
			for i := range dels {
				for j := range keys {
					keys[j] = strconv.Itoa(i*len(keys) + j)
				}
				p.Del(keys...)
			}
			p.SetBytes("b", make([]byte, valueSize))
			require.ErrorIs(t, p.Exec(canceled), context.Canceled)
		}
		heapAfterSmall := func() int64 {
			for i := range 600 {
				exec(0, 4<<10)
				if i%200 == 199 {
					runtime.GC()
				}
			}
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		before := heapAfterSmall()
		exec(2000, 1)
		require.Less(t, heapAfterSmall()-before, int64(2<<20), "after many keys")
		exec(0, 8<<20)
		require.Less(t, heapAfterSmall()-before, int64(2<<20), "after a large value")
	})
}
