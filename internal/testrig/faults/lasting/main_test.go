package lasting

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	maxOutage = time.Second
	patience  = 20 * time.Second // a call that takes this long would never return
)

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// requireBackoff checks the number of attempts since began: a first burst, and then perSecond.
func requireBackoff(t *testing.T, attempts, perSecond int, began time.Time) {
	t.Helper()
	require.Less(t, float64(attempts), float64(perSecond)*(2+time.Since(began).Seconds()))
}

// logLines collects a client's log.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

func (l *logLines) logger() *pool.Logger {
	return pool.NewLogger(slog.New(slog.NewTextHandler(l, nil)))
}

// await waits for a line that contains text, and returns all such lines.
func (l *logLines) await(t *testing.T, text string) (found []string) {
	t.Helper()
	require.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, line := range l.lines {
			if strings.Contains(line, text) {
				found = append(found, line)
			}
		}
		return len(found) > 0
	}, patience, 5*time.Millisecond, "%q was not logged", text)
	return found
}
