package pubsub

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func TestRefusedRestoreBacksOffAndLogsOnce(t *testing.T) {
	for _, refusal := range []string{"CLUSTERDOWN not served", "MOVED 1 other:1"} {
		synctest.Test(t, func(t *testing.T) {
			var refusing atomic.Bool
			n := newNode(t, func(_ int, request string) (a scripted.Action) {
				if refusing.Load() && request == "SSUBSCRIBE {a}2" {
					a.Refuse = refusal
				}
				return a
			})
			var log strings.Builder
			n.Dial.Pool.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
			host, _ := newCluster(n)
			s := subscribe(t, host, "s", "{a}1", "{a}2")
			refusing.Store(true)
			n.server.CloseConns()
			time.Sleep(2 * maxOutage)
			require.Less(t, n.server.Conns(), 55)
			require.Empty(t, s.received())
			require.Equal(t, 1, strings.Count(log.String(), refusal))
			refusing.Store(false)
			time.Sleep(reconnected)
			require.Equal(t, []string{"missed"}, s.received())
		})
	}
}
