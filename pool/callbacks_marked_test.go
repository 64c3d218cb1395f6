package pool_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

// reportingConn passes the name of each method that the pool calls to report.
type reportingConn struct {
	net.Conn
	report func(method string)
}

func (c reportingConn) Read(b []byte) (int, error) {
	c.report("Read")
	return c.Conn.Read(b)
}

func (c reportingConn) SetDeadline(at time.Time) error {
	c.report("SetDeadline")
	return c.Conn.SetDeadline(at)
}

func (c reportingConn) Close() error {
	c.report("Close")
	return c.Conn.Close()
}

// Leases wait for the user code that a pool runs, so a client must be able to recognize calls from it.
func TestUserCodeRunsAsACallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		marked := map[string]bool{} // true if all calls were
		report := func(name string) {
			mu.Lock()
			defer mu.Unlock()
			earlier, called := marked[name]
			marked[name] = (earlier || !called) && goroutine.Within(goroutine.InCallback)
		}

		server := new(peer)
		p := newPool(t, pool.Options{
			DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				report("DialFunc")
				c, err := server.dial(ctx, network, addr)
				return reportingConn{c, report}, err
			},
			Handshake: func(_ context.Context, d *pool.Dial) error {
				report("Handshake")
				d.Conn.Session = "session"
				return nil
			},
			OnPut: func(*pool.Conn) error { report("OnPut"); return nil },
		})
		kill := func(context.Context, []*pool.Conn) poolhook.KillResult { report("Kill"); return poolhook.Killed }
		poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: kill, Eager: true})

		idle, lost := lease(t, p), lease(t, p)
		p.Put(idle)
		p.Remove(lost, errBoom)
		synctest.Wait()
		replacement, reused := lease(t, p), lease(t, p)
		p.Remove(replacement, nil)
		p.Remove(reused, nil)
		require.NoError(t, p.Close())
		<-p.Done()
		report("caller")

		require.Equal(t, map[string]bool{
			"DialFunc": true, "Handshake": true, "OnPut": true, "Kill": true,
			"Read": true, "SetDeadline": true, "Close": true, "caller": false,
		}, marked)
	})
}
