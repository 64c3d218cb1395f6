package pool_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// Each Renew holds for the present connections, in whichever order a short and a long one come.
func TestTheShorterOfTwoRenewalsHolds(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, durations := range [][2]time.Duration{{year, time.Second}, {time.Second, year}} {
		synctest.Test(t, func(t *testing.T) {
			server := new(peer)
			p := newPool(t, pool.Options{DialFunc: server.dial})
			leased, idle := lease(t, p), lease(t, p)
			p.Put(idle)
			var told atomic.Bool
			leased.AfterRenew(func() { told.Store(true) })

			p.Renew(durations[0])
			p.Renew(durations[1])
			require.LessOrEqual(t, time.Until(leased.Expires()), time.Second)

			time.Sleep(time.Second)
			synctest.Wait()
			require.True(t, told.Load())
			require.Equal(t, 1, server.open(), "only the leased connection remains")
			p.Put(leased)
		})
	}
}
