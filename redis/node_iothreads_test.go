package redis

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

func ioThreads(n string) scripted.Action {
	return scripted.Action{Reply: scripted.AppendRequest(nil, "io-threads", n)}
}

// withValkey runs test with a server of the given version that answers CONFIG as config says. It returns
// how often the server was asked.
func withValkey(t *testing.T, version string, config func() scripted.Action, test func(*testing.T, *rig)) int {
	var asked atomic.Int32
	server := posingAs("valkey", version)
	server.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Verb() != "CONFIG" {
			return scripted.Action{}
		}
		asked.Add(1)
		return config()
	}
	bubble(t, server, Options{}, test)
	return int(asked.Load())
}

// A server that does not admit to I/O threads is asked once, and only a silent one delays a dial.
func TestValkeyWithoutKnownThreadsIsUsed(t *testing.T) {
	for name, c := range map[string]struct {
		version string
		config  scripted.Action
		asked   int
		delay   time.Duration
	}{
		"one thread": {"9.1.0", ioThreads("1"), 1, 0},
		"fixed":      {"9.1.1", ioThreads("2"), 0, 0},
		"denied":     {"9.1.0", scripted.Refuse("NOPERM no"), 1, 0},
		"closes":     {"9.1.0", scripted.DropBefore(), 1, 0},
		"hangs":      {"9.1.0", scripted.Stall(), 1, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			asked := withValkey(t, c.version, func() scripted.Action { return c.config }, func(t *testing.T, r *rig) {
				var delay time.Duration
				for range 3 {
					began := time.Now()
					do(t, r.Client, Echo("a"))
					delay += time.Since(began)

					time.Sleep(70 * time.Second)
					r.server.CloseConns()
					time.Sleep(time.Second)
				}
				require.Equal(t, c.delay, delay)
			})
			require.Equal(t, c.asked, asked)
		})
	}
}

// The server is refused, also if its answer comes after the dial, and is used once its setting has changed.
func TestValkey910WithThreadsIsRefused(t *testing.T) {
	for _, delay := range []time.Duration{0, 2 * time.Second} {
		var mended atomic.Bool
		config := func() scripted.Action {
			if mended.Load() {
				return ioThreads("1")
			}
			late := ioThreads("2")
			late.Delay = delay
			return late
		}

		withValkey(t, "9.1.0", config, func(t *testing.T, r *rig) {
			if delay > 0 {
				do(t, r.Client, Echo("before the answer"))
			}
			for range 3 {
				time.Sleep(10 * time.Second)
				err := r.Do(bg, Echo("refused"))
				require.ErrorContains(t, err, "set io-threads to 1")
				require.True(t, pool.IsPermanent(err))
			}
			require.Zero(t, r.server.Executions("refused"))

			mended.Store(true)
			time.Sleep(10 * time.Second)
			do(t, r.Client, Echo("served"))
		})
	}
}

// Clients share the question to a server. One that closes before the answer must not settle it for the others.
func TestAClosedClientLeavesTheQuestionOfThreadsOpen(t *testing.T) {
	var silent atomic.Bool
	config := func() scripted.Action {
		if silent.Load() {
			return scripted.Stall()
		}
		return ioThreads("2")
	}

	withValkey(t, "9.1.0", config, func(t *testing.T, r *rig) {
		o := Options{Addr: "server", DialFunc: r.net.Dial}
		o.ofDialer().Valkey = new(vconnhook.ValkeyChecks)
		visit := func(answers bool) error {
			silent.Store(!answers)
			c, err := New(o)
			require.NoError(t, err)
			defer func() { _ = c.Close(); <-c.Done() }()
			return c.Do(bg, Echo("a"))
		}

		for range 2 {
			require.NoError(t, visit(false), "no answer is no reason to refuse")
		}
		require.ErrorContains(t, visit(true), "set io-threads to 1")
		for range 2 {
			require.ErrorContains(t, visit(false), "set io-threads to 1", "only an answer lifts the refusal")
		}
	})
}

func TestASilentValkeyLeavesAShortDialTimeToFinish(t *testing.T) {
	withValkey(t, "9.1.0", scripted.Stall, func(t *testing.T, r *rig) {
		c, err := New(Options{Addr: "server", DialFunc: r.net.Dial, DialTimeout: 400 * time.Millisecond})
		require.NoError(t, err)
		defer func() { _ = c.Close(); <-c.Done() }()

		began := time.Now()
		do(t, c, Echo("a"))
		require.Equal(t, 200*time.Millisecond, time.Since(began))
	})
}
