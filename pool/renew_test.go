package pool_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

func TestRenewSpreadsTheExpiryOfAllConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 50
		s := &peer{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Size: 3 * each})
		var conns []*pool.Conn
		var notified atomic.Int32
		for range 2 * each {
			conns = append(conns, lease(t, p))
		}
		for i := range each {
			conns[i].AfterRenew(func() { notified.Add(1) })
			p.Put(conns[each+i])
		}
		p.Renew(time.Second)
		time.Sleep(time.Second / 2)
		require.InDelta(t, each/2, notified.Load(), each/2-1)
		require.InDelta(t, each+each/2, s.open(), each/2-1)
		time.Sleep(time.Second / 2)
		synctest.Wait()
		require.EqualValues(t, each, notified.Load())
		require.Equal(t, each, s.open(), "leased connections stay open")
		for _, c := range conns[:each] {
			p.Put(c)
		}
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonAge: 2 * each}, p.Stats().Removed)
		fresh := lease(t, p)
		require.Zero(t, fresh.Expires())
		p.Put(fresh)
	})
}

func TestRenewCoversARunningDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		var p *pool.Pool
		p = newPool(t, pool.Options{DialFunc: s.dial, Handshake: func(context.Context, *pool.Dial) error {
			p.Renew(0)
			return nil
		}})
		p.Put(lease(t, p))
		require.Zero(t, s.open())
	})
}

// The time that Renew has picked for a connection holds for all its later leases.
func TestRenewalTimeIsPickedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t, pool.Options{DialFunc: new(peer).dial})
		c := lease(t, p)
		p.Renew(100 * 365 * 24 * time.Hour)
		at := c.Expires()

		p.Put(c)
		require.Equal(t, at, lease(t, p).Expires())
	})
}
