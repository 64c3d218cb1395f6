package redis

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// scriptedPair is a client of a scripted primary and its replica, which answer a GET with their name.
type scriptedPair struct {
	*Client
	primary, replica           *scripted.Server
	primaryDelay, replicaDelay atomic.Int64 // reply delay of a GET, in nanoseconds
	unlinked                   atomic.Bool  // the replica reports that its link is down
}

func (p *scriptedPair) info(name string) string {
	const history = "master_replid:one\r\nmaster_repl_offset:1\r\n"
	switch {
	case name == "primary":
		return "role:master\r\nslave0:ip=replica,port=1,state=online\r\n" + history
	case p.unlinked.Load():
		return "role:slave\r\nmaster_link_status:down\r\nmaster_link_down_since_seconds:0\r\n" + history
	}
	return "role:slave\r\nmaster_link_status:up\r\nmaster_last_io_seconds_ago:50\r\n" + history
}

func withScriptedPair(t *testing.T, o Options, f func(t *testing.T, p *scriptedPair)) {
	synctest.Test(t, func(t *testing.T) {
		p, network := new(scriptedPair), &memnet.Network{}
		serve := func(name string, delay *atomic.Int64) *scripted.Server {
			s := scripted.New(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if req.Verb() == "INFO" {
					return scripted.Action{Reply: scripted.AppendBulk(nil, p.info(name))}
				}
				return scripted.Action{Delay: time.Duration(delay.Load()), Reply: scripted.AppendBulk(nil, name)}
			}})
			l, err := network.Listen(name + ":1")
			require.NoError(t, err)
			s.Serve(l)
			t.Cleanup(func() { _ = s.Close() })
			return s
		}
		p.primary, p.replica = serve("primary", &p.primaryDelay), serve("replica", &p.replicaDelay)
		o.Addr = "primary:1"
		o.ReplicaReads = true
		o.DialFunc = network.Dial
		var err error
		p.Client, err = New(o)
		require.NoError(t, err)
		defer func() { _ = p.Close(); <-p.Done() }()
		require.NoError(t, p.Ping(bg))
		time.Sleep(100 * time.Millisecond)
		require.Equal(t, 1, p.Stats().Replicas.Usable)
		f(t, p)
	})
}

// readsWithin has one function for each way to limit the duration of a read. Each reads a key and
// returns its value.
var readsWithin = map[string]func(c *Client, limit time.Duration) (string, error){
	"deadline": func(c *Client, limit time.Duration) (string, error) {
		ctx, cancel := context.WithTimeout(bg, limit)
		defer cancel()
		return c.Get(ctx, "k")
	},
	"timeout": func(c *Client, limit time.Duration) (string, error) {
		return c.With(CallOptions{Timeout: limit}).Get(bg, "k")
	},
	"pipeline": func(c *Client, limit time.Duration) (string, error) {
		p := c.With(CallOptions{Timeout: limit}).Pipeline()
		p.Do("EXISTS", "j")
		last := p.Get("k")
		_ = p.Exec(bg)
		return last.Result()
	},
}

func TestShortDeadlineLeavesTheReplicaInUse(t *testing.T) {
	for name, read := range readsWithin {
		withScriptedPair(t, Options{}, func(t *testing.T, p *scriptedPair) {
			p.primaryDelay.Store(int64(20 * time.Millisecond))
			p.replicaDelay.Store(int64(20 * time.Millisecond))
			_, err := read(p.Client, time.Millisecond)
			require.ErrorIs(t, err, context.DeadlineExceeded, name)
			require.Equal(t, "replica<nil>", fmt.Sprint(p.Get(bg, "k")), name)
		})
	}
}

func TestSlowReplicaRacesThePrimary(t *testing.T) {
	const ms = time.Millisecond
	for name, read := range readsWithin {
		for _, tc := range []struct {
			replica, primary time.Duration
			who              string
			took             time.Duration
		}{
			{200 * ms, 0, "replica", 200 * ms},
			{300 * ms, 300 * ms, "replica", 300 * ms},
			{400 * ms, 20 * ms, "primary", 270 * ms},
			{300 * ms, -1, "replica", 300 * ms},
			{900 * ms, 900 * ms, "", 500 * ms},
		} {
			t.Run(fmt.Sprint(name, tc), func(t *testing.T) {
				withScriptedPair(t, Options{}, func(t *testing.T, p *scriptedPair) {
					commands := map[bool]int64{false: 1, true: 2}[name == "pipeline"]
					p.replicaDelay.Store(int64(tc.replica) / commands)
					p.primaryDelay.Store(int64(tc.primary) / commands)
					if tc.primary < 0 {
						require.NoError(t, p.primary.Close())
					} else if tc.primary == tc.replica {
						p.primaryDelay.Store(int64(tc.primary))
					}
					began := time.Now()
					who, err := read(p.Client, 500*ms)
					require.Equal(t, tc.who, who, "%v", err)
					require.InDelta(t, tc.took, time.Since(began), float64(11*ms))
					require.Equal(t, 1, p.Stats().Replicas.Usable)
				})
			})
		}
	}
}

func TestWritingPipelineOnACustomDoerReadsFromThePrimary(t *testing.T) {
	withScriptedPair(t, Options{}, func(t *testing.T, p *scriptedPair) {
		pipe := Typed(struct{ Doer }{p.Client}).Pipeline()
		pipe.Set("k", "v")
		who := pipe.Get("k")
		require.NoError(t, pipe.Exec(bg))
		require.Equal(t, "primary", who.Val())
	})
}

func TestSilentReplicaDelaysOneRead(t *testing.T) {
	withScriptedPair(t, Options{}, func(t *testing.T, p *scriptedPair) {
		p.replica.FreezeReplies(true)
		for _, took := range []time.Duration{time.Second, 0} {
			began := time.Now()
			require.Equal(t, "primary<nil>", fmt.Sprint(p.Get(bg, "k")))
			require.InDelta(t, took, time.Since(began), float64(10*time.Millisecond))
		}
	})
}

func TestReplicaMaxStale(t *testing.T) {
	for name, fail := range map[string]func(*scriptedPair){
		"killed": func(p *scriptedPair) { _ = p.primary.Close(); p.unlinked.Store(true) },
		"halted": func(p *scriptedPair) { p.primary.FreezeReplies(true) },
	} {
		for _, maxStale := range []time.Duration{0, 4 * time.Second, 20 * time.Second} {
			t.Run(fmt.Sprint(name, maxStale), func(t *testing.T) {
				withScriptedPair(t, Options{ReplicaMaxStale: maxStale}, func(t *testing.T, p *scriptedPair) {
					fail(p)
					began := time.Now()
					for second(readsWithin["timeout"](p.Client, 50*time.Millisecond)) == nil {
						require.Less(t, time.Since(began), time.Minute)
						time.Sleep(50 * time.Millisecond)
					}
					if maxStale == 0 {
						require.Less(t, time.Since(began), 8*time.Second)
					} else {
						require.InDelta(t, maxStale, time.Since(began), float64(200*time.Millisecond))
					}
					_, err := readsWithin["timeout"](p.Client, 3*time.Second)
					require.ErrorIs(t, err, fdengine.ErrTimeout)
				})
			})
		}
	}
	t.Run("a waiting read takes a replica that returns", func(t *testing.T) {
		withScriptedPair(t, Options{ReplicaMaxStale: time.Hour}, func(t *testing.T, p *scriptedPair) {
			require.NoError(t, p.primary.Close())
			p.unlinked.Store(true)
			p.replica.CloseConns()
			synctest.Wait()
			began := time.Now()
			require.Equal(t, "replica<nil>", fmt.Sprint(p.Get(bg, "k")))
			require.Less(t, time.Since(began), 3*time.Second)

			require.NoError(t, p.replica.Close())
			synctest.Wait()
			require.ErrorIs(t, second(p.Get(bg, "k")), fdengine.ErrUnavailable)
			require.InDelta(t, 30, time.Since(began).Seconds(), 1, "MaxOutage")
		})
	})
	t.Run("a renewal fails no read", func(t *testing.T) {
		slowLogin := func(context.Context) (string, string, error) {
			time.Sleep(30 * time.Millisecond)
			return "", "", nil
		}
		withScriptedPair(t, Options{ReplicaMaxStale: time.Hour, MaxAge: 700 * time.Millisecond, Credentials: slowLogin}, func(t *testing.T, p *scriptedPair) {
			require.NoError(t, p.primary.Close())
			p.unlinked.Store(true)
			time.Sleep(3 * time.Second)
			var readers sync.WaitGroup
			for range 500 {
				readers.Go(func() { assert.Equal(t, "replica<nil>", fmt.Sprint(p.With(CallOptions{FailFast: true}).Get(bg, "k"))) })
				time.Sleep(10 * time.Millisecond)
			}
			readers.Wait()
		})
	})
	t.Run("not while the primary answers", func(t *testing.T) {
		withScriptedPair(t, Options{ReplicaMaxStale: time.Hour}, func(t *testing.T, p *scriptedPair) {
			p.unlinked.Store(true)
			time.Sleep(time.Second)
			require.Equal(t, "primary<nil>", fmt.Sprint(p.Get(bg, "k")))
		})
	})
	t.Run("options", func(t *testing.T) {
		o, err := ParseURL("redis://host?read_only=true&replica_max_stale=90s")
		require.NoError(t, err)
		require.Equal(t, 90*time.Second, o.ReplicaMaxStale)
		require.ErrorContains(t, Options{Addr: "host:1", ReplicaMaxStale: 1}.Validate(), "without ReplicaReads")
		require.ErrorContains(t, Options{Addr: "host:1", ReplicaReads: true, ReplicaMaxStale: -1}.Validate(), "ReplicaMaxStale")
	})
}

func TestAPanicOfMapIsLoggedAndReadsGoToThePrimary(t *testing.T) {
	var log lockedBuffer
	var broken atomic.Bool
	o := logTo(&log)
	o.Map = func(addr string) string {
		if broken.Load() {
			panic("no such address")
		}
		return addr
	}
	withScriptedPair(t, o, func(t *testing.T, p *scriptedPair) {
		broken.Store(true)
		time.Sleep(2 * replicaCheckEvery)
		require.Contains(t, log.text(), `level=ERROR msg="user code failed"`)

		server, err := p.Get(bg, "k")
		require.NoError(t, err)
		require.Equal(t, "primary", server)
	})
}
