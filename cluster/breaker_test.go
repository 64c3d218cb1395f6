package cluster_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

type eventCounter struct{ events atomic.Int64 }

func (c *eventCounter) Observe(fdengine.Event) { c.events.Add(1) }

// withBreaker runs f in a synctest bubble with an engine that is guarded by a Breaker. While dial
// holds an error, the engine's dials fail with it. call runs one command with a 1 s timeout.
func withBreaker(t *testing.T, f func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error)) {
	synctest.Test(t, func(t *testing.T) {
		var broken atomic.Pointer[error]
		network := &memnet.Network{}
		listener, err := network.Listen("server")
		require.NoError(t, err)
		server := scripted.New(scripted.Options{})
		go server.Serve(listener)
		leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
			if err := broken.Load(); err != nil {
				return nil, *err
			}
			return network.Dial(ctx, "mem", "server")
		})
		next := &eventCounter{}
		b := &cluster.Breaker{Next: next}
		e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: leaser, Gate: b.Gate, Observer: b})
		require.NoError(t, err)
		// Clean up even if f fails: leftover goroutines would make synctest report a deadlock,
		// which would hide the failure.
		defer func() {
			_ = e.Close()
			<-e.Done()
			leaser.Close()
			_ = server.Close()
		}()
		f(t, &broken, func(cmd *scripted.Cmd) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return e.Do(ctx, cmd)
		})
		require.Positive(t, next.events.Load())
	})
}

func TestBreakerFailsFastAndRecovers(t *testing.T) {
	withBreaker(t, func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error) {
		election := fmt.Errorf("%w: election", cluster.ErrClusterNotReady)
		dial.Store(&election)
		require.ErrorIs(t, call(&scripted.Cmd{Token: "early"}), context.DeadlineExceeded, "it waits, in vain")
		waited, atOnce := 0, 0
		for began := time.Now(); time.Since(began) < 20*time.Second; time.Sleep(10 * time.Millisecond) {
			before := time.Now()
			err := call(&scripted.Cmd{Token: "during"})
			require.ErrorIs(t, err, cluster.ErrClusterNotReady)
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.Equal(t, carry.NotSent, fdengine.FateOf(err))
			if time.Since(before) == 0 {
				atOnce++
			} else {
				waited++
			}
		}
		require.Positive(t, waited)
		require.LessOrEqual(t, waited, 12, "one passes a second, and waits for one")
		require.Greater(t, atOnce, 500)
		dial.Store(nil)
		time.Sleep(time.Second)
		require.NoError(t, call(&scripted.Cmd{Token: "after"}))
		// Events are asynchronous, so the reply can arrive before the breaker has closed.
		synctest.Wait()
		for range 100 {
			require.NoError(t, call(&scripted.Cmd{Token: "after"}))
		}
	})
}

// While it rejects commands, the breaker lets an occasional one through to cause a dial. It must
// recover even if that command panics and never reports an outcome.
func TestBreakerRecoversAfterProbePanics(t *testing.T) {
	withBreaker(t, func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error) {
		refused := fmt.Errorf("connection refused")
		dial.Store(&refused)
		for range 4 {
			require.Error(t, call(&scripted.Cmd{Token: "early"}))
		}
		time.Sleep(time.Second)
		require.ErrorContains(t, call(&scripted.Cmd{Token: "bad", EncodePanic: "boom"}), "boom")
		err := call(&scripted.Cmd{Token: "next"})
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.ErrorIs(t, err, refused)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		dial.Store(nil)
		time.Sleep(time.Second)
		require.NoError(t, call(&scripted.Cmd{Token: "good"}))
	})
}

// The breaker opens once dials have failed for After, and then admits one command per Every, however
// many more dials fail. A handshake closes it, and the next outage starts from zero.
//
// Each character of a script is a step: f is a failed dial, h a handshake, and a dot one second. A plus
// or a minus is a command that is admitted or rejected.
func TestBreakerFollowsItsTimes(t *testing.T) {
	for name, script := range map[string]string{
		"a short outage":     "f++.f++h.f++",
		"it opens at After":  "f..++f--",
		"one probe in Every": "f..f-..-.+-..-.+-",
		"failures in a row":  "f..f.f.f-.f+-",
		"a handshake":        "f..f-h++.++",
		"a second outage":    "f..f-hf++.f++.f-",
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &cluster.Breaker{After: 2 * time.Second, Every: 3 * time.Second}
			for i, step := range script {
				switch step {
				case 'f':
					b.Observe(fdengine.Event{Kind: fdengine.EventLeaseFailed, Err: errRefused})
				case 'h':
					b.Observe(fdengine.Event{Kind: fdengine.EventSessionStart})
				case '.':
					time.Sleep(time.Second)
				default:
					require.Equal(t, step == '+', b.Gate(t.Context(), nil) == nil, "%s: %s", name, script[:i+1])
				}
			}
		})
	}
}
