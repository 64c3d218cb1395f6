package dial

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

// The handshake kills (fences) an earlier connection only if it has a unique client address. Any
// other connection that may still be alive is reported as not fenced.
func TestFenceKillsOnlyIdentifiableSession(t *testing.T) {
	timeout := errors.New("timeout")
	for name, tc := range map[string]struct {
		// The old connection's addr in CLIENT INFO; the server's own address is "server".
		addr             string
		end              error
		killed, reported bool
	}{
		"TCP, timeout":               {"10.0.0.1:555", timeout, true, false},
		"TCP, closed":                {"[::1]:555", io.EOF, true, false},
		"Unix, timeout":              {"server:0", timeout, false, true},
		"Unix, closed":               {"server:0", io.EOF, false, false},
		"Unix behind a proxy":        {"/run/redis.sock:0", io.EOF, false, true},
		"an address without a port":  {"555", timeout, false, true},
		"no address, timeout":        {"", timeout, false, true},
		"no address, closed by peer": {"", io.EOF, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			var killed atomic.Bool
			withServer(t, func(cmd string) string {
				if cmd == "CLIENT INFO" {
					return string(resp.AppendBulk(nil, []byte("id=77 addr="+tc.addr)))
				}
				if strings.HasPrefix(cmd, "CLIENT KILL") {
					killed.Store(true)
				}
				return redis7Reply(cmd)
			}, func(t *testing.T, c Config) {
				p, err := pool.New(c.PoolOptions())
				require.NoError(t, err)
				defer p.Close()
				old, err := p.Lease(t.Context())
				require.NoError(t, err)
				old.MarkBroken()
				p.Remove(old, tc.end)
				next, err := p.Lease(t.Context())
				require.NoError(t, err)
				p.Put(next)
				require.Equal(t, tc.killed, killed.Load())
				require.Equal(t, tc.reported, c.Handshake.Peer.Stats() == Stats{Downgraded: 1, Downgrades: 1})
				require.NoError(t, connect(t.Context(), c))
				require.Zero(t, c.Handshake.Peer.Stats().Downgraded, "the next handshake has nothing to fence")
			})
		})
	}
}

func TestSkippedFenceIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lineCounter
		p := NewPeer(false, pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil))))
		for i := range 90 {
			p.report("server", &traits{unfenced: i%2 == 0})
			time.Sleep(time.Second)
		}
		require.EqualValues(t, 2, log.Load())
		require.EqualValues(t, 45, p.Stats().Downgrades)
	})
}

type lineCounter struct{ atomic.Int32 }

func (c *lineCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}
