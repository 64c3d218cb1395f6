package soak

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"runtime/pprof"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// liveness is how long a test waits for progress, such as a few hundred replies after a fault,
// before it reports a hang.
const liveness = 60 * time.Second

// site is one server and the proxy in front of it.
type site struct {
	addr   string
	server interface {
		Kill9()
		Restart()
		Stop()
		Cont()
	}
	proxy *relay.Relay
	kills int
}

// rig holds the two servers with their proxies, the clients and the load of one round.
type rig struct {
	t     *testing.T
	sites [sites]*site
	cache *testserver.Redis
	tubes *testserver.Process
	load
	closingAddr string // address of a listener that closes every connection at once
	timeout     time.Duration
}

// newRig starts servers, proxies and clients, with options drawn from rng. The test's cleanup stops
// them.
func newRig(t *testing.T, rng *rand.Rand) *rig {
	t.Helper()
	r := &rig{
		t:       t,
		cache:   testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}}),
		tubes:   testserver.StartBeanstalkd(t, "-b", "."),
		timeout: time.Duration(150+rng.IntN(200)) * time.Millisecond,
	}
	r.closingAddr = relay.Start(t, r.cache.Addr(), relay.Options{Direct: true, OnLink: (*relay.Link).Cut}).Addr()
	r.sites = [sites]*site{{addr: r.cache.Addr(), server: r.cache}, {addr: r.tubes.Addr(), server: r.tubes}}
	for _, s := range r.sites {
		s.proxy = relay.Start(t, s.addr, relay.Options{})
	}
	eo := fdengine.Options{
		ReadTimeout: r.timeout, WriteTimeout: r.timeout, BackoffMax: 50 * time.Millisecond, Budget: replayBudget,
		Window: []int{0, 32, 1000}[rng.IntN(3)], Queue: []int{0, 100, 1000}[rng.IntN(3)],
		MaxOutage: []time.Duration{0, -1, 300 * time.Millisecond}[rng.IntN(3)],
		PingEvery: []time.Duration{0, 20 * time.Millisecond}[rng.IntN(2)],
	}
	ro := redis.Options{Addr: r.sites[redisSite].proxy.Addr(), DialTimeout: r.timeout, Protocol: 2 + rng.IntN(2), Engine: eo}
	to := beanstalkd.Options{Addr: r.sites[tubeSite].proxy.Addr(), DialTimeout: r.timeout, Engine: eo}
	t.Logf("timeout=%v window=%d queue=%d outage=%v ping=%v protocol=%d",
		r.timeout, eo.Window, eo.Queue, eo.MaxOutage, eo.PingEvery, ro.Protocol)
	var err error
	r.redis, err = redis.New(ro)
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.redis.Close(); <-r.redis.Done() })
	r.tube, err = beanstalkd.New(to)
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.tube.Close(); <-r.tube.Done() })
	return r
}

// warm connects both clients.
func (r *rig) warm() {
	r.t.Helper()
	require.NoError(r.t, r.redis.Ping(context.Background()))
	require.NoError(r.t, r.tube.Ping(context.Background()))
}

// hold lets the load run for d.
func (r *rig) hold(d time.Duration) { r.rest(d) }

// await waits until done is closed, and fails the test after the liveness timeout.
func (r *rig) await(what string, done <-chan struct{}) {
	r.t.Helper()
	select {
	case <-done:
	case <-time.After(liveness):
		r.hang(what)
	}
}

// answers waits until n more commands have succeeded on the given server.
func (r *rig) answers(site, n int) {
	r.t.Helper()
	r.until(fmt.Sprintf("%d answers of site %d", n, site), func() func() bool {
		want := r.done[site].Load() + int64(n)
		return func() bool { return r.done[site].Load() >= want }
	}())
}

// until polls ok until it returns true, and fails the test after the liveness timeout.
func (r *rig) until(what string, ok func() bool) {
	r.t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(liveness); !ok(); <-tick.C {
		if time.Now().After(end) {
			r.hang(what)
		}
	}
}

// hang fails the test with the clients' statistics and a dump of all goroutines.
func (r *rig) hang(what string) {
	r.t.Helper()
	var b bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&b, 1)
	r.t.Logf("redis: %+v\nbeanstalkd: %+v", r.redis.Stats(), r.tube.Usage())
	r.t.Fatalf("waited %v for %s\n%s", liveness, what, b.String())
}
