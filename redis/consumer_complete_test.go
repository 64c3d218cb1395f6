package redis

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
)

// At maxmemory, Redis 7.0 refuses every transaction, so Delete sends its two commands apart.
func TestDeleteOnAFullServerReportsHowFarItGot(t *testing.T) {
	for name, c := range map[string]struct {
		failing, code    string
		fate             fdengine.Fate
		entries, pending int
	}{
		"both run":         {},
		"XDEL is denied":   {"XDEL", "NOPERM", fdengine.Answered, 1, 1},
		"XACK is not sent": {"XACK", proxycode.Unavailable, fdengine.MaybeExecuted, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, direct := withJobs(t, 1)
			var inTx sync.Map
			addr := interpose.Start(t, s.Addr(), func(req interpose.Request) string {
				_, queued := inTx.Load(req.Conn)
				switch verb := req.Words[0]; {
				case verb == "MULTI":
					inTx.Store(req.Conn, true)
					return "+OK\r\n"
				case verb == "EXEC":
					inTx.Delete(req.Conn)
					return "-EXECABORT Transaction discarded because of previous errors.\r\n"
				case queued:
					return "-OOM the server is full\r\n"
				case verb == c.failing:
					return "-" + c.code + " no\r\n"
				}
				return req.Run()
			})

			err := reserveJob(t, consume(t, connect(t, Options{Addr: addr}), "me", batchOf(1))).Delete(bg)
			require.Equal(t, c.code, codeOf(err))
			if c.code == "" {
				require.NoError(t, err)
			} else {
				require.Equal(t, c.fate, fdengine.FateOf(err))
			}
			require.Equal(t, c.entries, s.Int("XLEN", "jobs"))
			require.EqualValues(t, c.pending, pendingOf(t, direct))
		})
	}
}
