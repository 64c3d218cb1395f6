package pool_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/pool"
)

func TestWaitingLeasesAreServedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, giveBack := range map[string]func(*pool.Pool, *pool.Conn){
			"put":    (*pool.Pool).Put,
			"remove": func(p *pool.Pool, c *pool.Conn) { p.Remove(c, errBoom) },
		} {
			s := &peer{}
			p := newPool(t, pool.Options{DialFunc: s.dial, Size: 1})
			held := lease(t, p)
			var queue []<-chan leaseResult
			for range 5 {
				queue = append(queue, leaseAsync(context.Background(), p))
				synctest.Wait()
			}
			require.Equal(t, 5, p.Stats().Waiting, name)
			for i, ch := range queue {
				giveBack(p, held)
				got := <-ch
				require.NoError(t, got.err)
				held = got.c
				synctest.Wait()
				require.Equal(t, 4-i, p.Stats().Waiting, "%s: one at a time", name)
			}
			giveBack(p, held)
			require.Equal(t, 1, s.maxOpen(), name)
		}
	})
}

func TestCanceledWaiterLeavesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Size: 1})
		held := lease(t, p)
		ctx, cancel := context.WithCancel(context.Background())
		first := leaseAsync(ctx, p)
		synctest.Wait()
		second := leaseAsync(context.Background(), p)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, (<-first).err, context.Canceled)
		require.Equal(t, 1, p.Stats().Waiting)
		p.Put(held)
		got := <-second
		require.NoError(t, got.err)
		p.Put(got.c)

		_, err := p.Lease(ctx)
		require.ErrorIs(t, err, context.Canceled, "an ended ctx gets nothing, not even what is idle")
	})
}

func TestCloseFailsWaitersAndSparesLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		hooks := 0
		p := newPool(t, pool.Options{
			DialFunc: s.dial, Size: 3, OnPut: func(*pool.Conn) error { hooks++; return nil },
		})
		a := lease(t, p)
		b := lease(t, p)
		idle := lease(t, p)
		p.Put(idle)
		c := lease(t, p)
		waiting := leaseAsync(context.Background(), p)
		synctest.Wait()
		p.Put(c) // serves the waiting Lease
		served := <-waiting
		require.NoError(t, served.err)
		waiting = leaseAsync(context.Background(), p)
		synctest.Wait()

		require.NoError(t, p.Close())
		require.ErrorIs(t, (<-waiting).err, pool.ErrClosed)
		_, err := p.Lease(context.Background())
		require.ErrorIs(t, err, pool.ErrClosed)
		<-p.Done()

		require.Equal(t, 3, s.open(), "leased connections stay usable until they come back")
		before := hooks
		p.Put(a)
		p.Remove(b, errBoom)
		p.Put(served.c)
		require.Equal(t, before, hooks, "no OnPut after Close")
		require.Zero(t, s.open())
		require.Zero(t, p.Stats().Open)
		require.Equal(t, uint64(2), p.Stats().Removed[pool.ReasonClosed])
		require.NoError(t, p.Close(), "a second time")
		require.Equal(t, 3, s.dials(), "no dial after Close")
	})
}

func TestConcurrentCloseIsSafe(t *testing.T) {
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial})
	p.Put(lease(t, p))
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() { _ = p.Close() })
	}
	wg.Wait()
	<-p.Done()
	require.Zero(t, s.open())
}

func TestFailWhenFullReturnsErrFull(t *testing.T) {
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial, Size: 2, FailWhenFull: true})
	a, b := lease(t, p), lease(t, p)
	_, err := p.Lease(context.Background())
	require.ErrorIs(t, err, pool.ErrFull)
	p.Put(a)
	c := lease(t, p)
	p.Remove(b, nil)
	p.Put(c)
	require.Equal(t, 0, p.Stats().Waiting)
}

func TestLeasePrefersMostRecentlyUsed(t *testing.T) {
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial})
	a, b := lease(t, p), lease(t, p)
	p.Put(b)
	p.Put(a)
	again := lease(t, p)
	require.Equal(t, a.Conn, again.Conn)
	p.Put(again)
}

// If Put or Remove serves a waiting Lease just as its context is canceled, the connection or free
// slot is not lost: Lease either returns a connection or gives the slot back to the pool.
func TestCanceledWaiterReturnsItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Size: 1})
		rounds := tally.Count(500, 2000)
		served := 0
		for i := range rounds {
			held := lease(t, p)
			ctx, cancel := context.WithCancel(context.Background())
			got := leaseAsync(ctx, p)
			synctest.Wait()
			if i%4 > 0 { // in most rounds, the waiter is served just after it is canceled
				cancel()
			}
			if i%2 == 0 {
				p.Put(held)
			} else {
				p.Remove(held, nil)
			}
			cancel()
			if r := <-got; r.err == nil {
				served++
				p.Put(r.c)
			} else {
				require.ErrorIs(t, r.err, context.Canceled)
			}
			synctest.Wait()
			st := p.Stats()
			require.Equal(t, st.Idle, st.Open, "round %d: nothing may be out", i)
		}
		require.Positive(t, served)
		require.Less(t, served, rounds)
	})
}

// The pool's capacity stays exactly Options.Size, even if Lease calls are canceled just as they are
// served. Eight callers cancel at random times and return some leases twice.
func TestSizeLimitHoldsUnderRaces(t *testing.T) {
	const size, callers = 3, 8
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial, Size: size})
	var left, got, out atomic.Int64
	left.Store(int64(tally.Count(2500, 10_000)))
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for left.Add(-1) >= 0 {
				ctx, cancel := context.WithCancel(context.Background())
				if rand.N(2) == 0 {
					go cancel()
				}
				c, err := p.Lease(ctx)
				cancel()
				if err != nil {
					continue
				}
				got.Add(1)
				if n := out.Add(1); n > size {
					t.Errorf("%d connections lent at once", n)
				}
				out.Add(-1)
				switch rand.N(4) {
				case 0:
					p.Put(c)
				case 1:
					p.Put(c)
					p.Put(c)
				default:
					p.Remove(c, nil)
					p.Remove(c, errBoom)
				}
			}
		})
	}
	wg.Wait()
	require.Positive(t, got.Load())
	require.LessOrEqual(t, s.maxOpen(), size)

	var held []*pool.Conn
	for range size {
		held = append(held, lease(t, p)) // would hang if the pool had leaked slots
	}
	st := p.Stats()
	require.Equal(t, size, st.Open)
	require.Equal(t, size, st.Leased)
	require.Zero(t, st.Idle+st.Waiting)
	require.Positive(t, st.Ignored)
	ctx, cancel := context.WithCancel(context.Background())
	more := leaseAsync(ctx, p)
	cancel()
	require.ErrorIs(t, (<-more).err, context.Canceled, "a place too many")
	for _, c := range held {
		p.Remove(c, nil)
	}
	require.Zero(t, s.open())
	require.NoError(t, p.Close())
	<-p.Done()
}
