package pool_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

var (
	fenceSeed  = flag.Uint64("fence.seed", 1, "the first seed of TestNoLeasePrecedesItsFence")
	fenceSeeds = flag.Uint64("fence.seeds", 8, "how many seeds to run")
)

const ms = time.Millisecond

// sleep waits like a handshake whose connection is closed when ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return errBoom
	}
}

// afterLoss returns a pool that has lost n connections, and the count of its handshakes with fences.
// Those handshakes call fence with their number, which starts at 1.
func afterLoss(t *testing.T, n int, o pool.Options, fence func(context.Context, int64) error) (*pool.Pool, *atomic.Int64) {
	count := new(atomic.Int64)
	o.Size, o.DialFunc = 100, new(peer).dial
	o.Handshake = func(ctx context.Context, d *pool.Dial) error {
		d.Conn.Session = "session"
		if len(d.Fence) == 0 {
			return nil
		}
		assert.Len(t, d.Fence, n)
		return fence(ctx, count.Add(1))
	}
	p := newPool(t, o)
	var conns []*pool.Conn
	for range n {
		conns = append(conns, lease(t, p))
	}
	for _, c := range conns {
		p.Remove(c, errBoom)
	}
	return p, count
}

func TestOneHandshakeFencesForAll(t *testing.T) {
	const waiters = 20
	succeed := func() error { return nil }
	fail := func() error { return errBoom }
	for name, tc := range map[string]struct {
		lost         int
		first, later time.Duration // how long the handshakes with fences take
		end          func() error  // ends the first of them
		deadline     time.Duration // of the first caller
		handshakes   int64
		wait         time.Duration
		err          error
	}{
		"few":          {4, 10 * ms, 10 * ms, succeed, time.Hour, 1 + waiters, 10 * ms, nil},
		"many":         {5, 10 * ms, 10 * ms, succeed, time.Hour, 1, 10 * ms, nil},
		"failure":      {50, 10 * ms, 10 * ms, fail, time.Hour, 1, 10 * ms, errBoom},
		"hang":         {50, time.Hour, 10 * ms, succeed, time.Hour, 2, 510 * ms, nil},
		"slow":         {50, 700 * ms, 700 * ms, succeed, time.Hour, 2, 700 * ms, nil},
		"slow failure": {50, 700 * ms, 700 * ms, fail, time.Hour, 2, 700 * ms, errBoom},
		"caller left":  {50, time.Hour, 10 * ms, succeed, 5 * ms, 2, 15 * ms, nil},
		"panic":        {50, 10 * ms, 10 * ms, func() error { panic("boom") }, time.Hour, 2, 20 * ms, nil},
		"goexit":       {50, 10 * ms, 10 * ms, func() error { runtime.Goexit(); return nil }, time.Hour, 2, 20 * ms, nil},
		"redial":       {50, 10 * ms, 10 * ms, func() error { return dialctx.Again{Err: errBoom} }, time.Hour, 2, 20 * ms, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, handshakes := afterLoss(t, tc.lost, pool.Options{}, func(ctx context.Context, i int64) error {
					if i > 1 {
						return sleep(ctx, tc.later)
					}
					if err := sleep(ctx, tc.first); err != nil {
						return err
					}
					return tc.end()
				})
				ctx, cancel := context.WithTimeout(t.Context(), tc.deadline)
				defer cancel()
				leaseAsync(ctx, p)
				synctest.Wait()
				began, results := time.Now(), make(chan error, waiters)
				for range waiters {
					go func() { results <- (<-leaseAsync(t.Context(), p)).err }()
				}
				for range waiters - 1 { // the last may be in a slow handshake of its own
					require.ErrorIs(t, <-results, tc.err)
					require.Equal(t, tc.wait, time.Since(began))
				}
				require.Equal(t, tc.handshakes, handshakes.Load())
			})
		})
	}
}

// A failing server gets the fences twice a second, and no dial gets an error from before its start.
func TestFailedFencesAreSpaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := afterLoss(t, 50, pool.Options{}, func(_ context.Context, i int64) error { return fmt.Errorf("try %d", i) })
		began := time.Now()
		for i := range 5 {
			_, err := p.Lease(t.Context())
			require.ErrorContains(t, err, fmt.Sprint("try ", i+1))
			require.Equal(t, time.Duration(i)*500*ms, time.Since(began))
		}
	})
}

func TestRefusedLoginIsNotSharedWithAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		password := "old"
		o := pool.Options{Credentials: func(context.Context) (string, string, error) { return "app", password, nil }}
		p, _ := afterLoss(t, 50, o, func(_ context.Context, i int64) error {
			time.Sleep(10 * ms)
			if i == 1 {
				return pool.Permanent(errBoom)
			}
			return nil
		})
		a, b := leaseAsync(t.Context(), p), leaseAsync(t.Context(), p)
		synctest.Wait()
		password = "new"
		lease(t, p)
		require.True(t, pool.IsPermanent((<-a).err))
		require.True(t, pool.IsPermanent((<-b).err))
	})
}

// A waiting dial shares the failure of the handshake that fences for it, unless that failure concerns
// only the other dial's login or caller.
func TestWaitingDialSharesOnlyTheServersFailure(t *testing.T) {
	for name, test := range map[string]struct {
		err                error
		username, password string // of the waiting dial
		leader             string // what happens to the other dial's caller
		shared             bool
	}{
		"refused, the same login":   {pool.Permanent(errBoom), "app", "secret", "", true},
		"refused, another username": {pool.Permanent(errBoom), "other", "secret", "", false},
		"failed, another login":     {errBoom, "other", "other", "", true},
		"canceled":                  {errBoom, "app", "secret", "cancels", false},
		"past its deadline":         {errBoom, "app", "secret", "is overdue", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if test.leader == "is overdue" {
					ctx = overdueContext{ctx}
				}

				username, password := "app", "secret"
				o := pool.Options{Credentials: func(context.Context) (string, string, error) { return username, password, nil }}
				p, _ := afterLoss(t, 5, o, func(_ context.Context, i int64) error {
					if i > 1 {
						return nil
					}
					time.Sleep(10 * ms)
					if test.leader == "cancels" {
						cancel()
					}
					return test.err
				})
				leaseAsync(ctx, p)
				synctest.Wait()

				username, password = test.username, test.password
				_, err := p.Lease(t.Context())
				require.Equal(t, test.shared, err != nil, "%v", err)
			})
		})
	}
}

// A handshake learns whether its dial has lost time to the fences of another.
func TestHandshakeIsToldOfItsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delayed := make(chan bool, 3)
		p, _ := afterLoss(t, 5, pool.Options{}, func(ctx context.Context, i int64) error {
			delayed <- dialctx.Delayed(ctx)
			if i == 1 {
				_ = sleep(ctx, time.Hour)
			}
			return errBoom
		})

		leaseAsync(t.Context(), p)
		require.False(t, <-delayed)

		leaseAsync(t.Context(), p)
		require.True(t, <-delayed, "it has waited for a handshake that hangs")

		synctest.Wait()
		leaseAsync(t.Context(), p)
		require.True(t, <-delayed, "it has paused after a handshake that failed")
	})
}

// A handshake that fences for the old primary does not hold up one that fences for the new primary.
func TestFencesOfTwoServersAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		role := newFakeRole("a:1")
		p := newPool(t, pool.Options{Find: role.find, DialFunc: new(peer).dial, Handshake: func(_ context.Context, d *pool.Dial) error {
			d.Conn.Session = "session"
			if len(d.Fence) > 0 && d.Conn.Addr() == "a:1" {
				return errBoom
			}
			return nil
		}})
		conns := leaseMany(t, p, 5)
		role.addr.Store("b:1")
		for _, c := range append(conns, leaseMany(t, p, 5)...) {
			p.Remove(c, errBoom)
		}

		role.addr.Store("a:1")
		_, err := p.Lease(t.Context())
		require.ErrorIs(t, err, errBoom)

		began := time.Now()
		role.addr.Store("b:1")
		lease(t, p)
		require.Zero(t, time.Since(began))
	})
}

func TestFencesDelayNeitherFailoverNorClose(t *testing.T) {
	for _, failover := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			addr := "old:1"
			o := pool.Options{Find: func(context.Context, bool) (string, error) { return addr, nil }}
			p, _ := afterLoss(t, 50, o, func(ctx context.Context, _ int64) error { return sleep(ctx, time.Hour) })
			began := time.Now()
			a, b := leaseAsync(t.Context(), p), leaseAsync(t.Context(), p)
			synctest.Wait()
			if failover {
				addr = "new:1"
				require.Equal(t, addr, lease(t, p).Addr())
			}
			require.NoError(t, p.Close())
			require.Error(t, (<-a).err)
			require.Error(t, (<-b).err)
			<-p.Done()
			require.Zero(t, time.Since(began))
		})
	}
}

// When Lease returns a connection, the server has killed every session that was lost before the call.
func TestNoLeasePrecedesItsFence(t *testing.T) {
	for i := range *fenceSeeds {
		t.Run(fmt.Sprint("seed ", *fenceSeed+i), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &fenceModel{rng: rand.New(rand.NewPCG(*fenceSeed+i, 0))}
				server, size := new(peer), 10+m.below(30)
				p := newPool(t, pool.Options{Size: size, DialFunc: server.dial, Handshake: m.handshake})
				if kind := m.below(3); kind > 0 {
					poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: m.kill, Eager: kind == 2})
				}
				var callers sync.WaitGroup
				for range 30 {
					callers.Go(func() {
						for range 15 {
							m.call(t, p)
						}
					})
				}
				callers.Wait()
				require.Greater(t, m.leases.Load(), int64(50))

				require.LessOrEqual(t, server.maxOpen(), size)
				require.NoError(t, p.Close())
				requireEmpty(t, p, server)
			})
		})
	}
}

// fenceModel is a server with unreliable handshakes, and its callers.
type fenceModel struct {
	leases atomic.Int64

	lock sync.Mutex // guards the following fields
	rng  *rand.Rand
	lost []*modelSession
}

type modelSession struct{ killed atomic.Bool }

func (m *fenceModel) below(n int) int {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.rng.IntN(n)
}

func (m *fenceModel) upTo(d time.Duration) time.Duration {
	return time.Duration(m.below(int(d/ms))) * ms
}

func (m *fenceModel) handshake(ctx context.Context, d *pool.Dial) error {
	longest := []time.Duration{ms, 20 * ms, 200 * ms, 2 * time.Second, time.Minute}
	if err := sleep(ctx, m.upTo(longest[m.below(len(longest))])); err != nil {
		return err
	}
	switch m.below(12) {
	case 0:
		return errBoom
	case 1:
		return dialctx.Again{Err: errBoom}
	case 2:
		panic("boom")
	}
	for _, s := range d.Fence {
		s.(*modelSession).killed.Store(true)
	}
	d.Conn.Session = new(modelSession)
	return nil
}

func (m *fenceModel) kill(ctx context.Context, lost []*pool.Conn) poolhook.KillResult {
	if sleep(ctx, m.upTo(400*ms)) != nil || m.below(4) == 0 {
		return poolhook.Failed
	}
	for _, c := range lost {
		c.Session.(*modelSession).killed.Store(true)
	}
	return poolhook.Killed
}

func (m *fenceModel) call(t *testing.T, p *pool.Pool) {
	ctx, cancel := context.WithTimeout(t.Context(), m.upTo(8*time.Second))
	defer cancel()
	if m.below(3) == 0 {
		ctx = dialctx.Until(ctx, time.Now().Add(m.upTo(time.Second)))
	}
	m.lock.Lock()
	earlier := m.lost
	m.lock.Unlock()
	c, err := p.Lease(ctx)
	if err != nil {
		return
	}
	m.leases.Add(1)
	alive := slices.ContainsFunc(earlier, func(s *modelSession) bool { return !s.killed.Load() })
	assert.False(t, alive, "a lost session is alive")
	const burstEvery = 2 * time.Second
	time.Sleep(time.Until(time.Now().Truncate(burstEvery).Add(burstEvery)) + m.upTo(30*ms))
	if m.below(4) == 0 {
		p.Put(c)
		return
	}
	session := c.Session.(*modelSession)
	p.Remove(c, errBoom)
	m.lock.Lock()
	defer m.lock.Unlock()
	m.lost = append(m.lost, session)
}
