package tlscert

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The bubble also fails the test if the goroutine outlives its context.
func TestWatchLogsEachChangeOnce(t *testing.T) {
	var log strings.Builder
	synctest.Test(t, func(t *testing.T) {
		v := Validity{time.Now().Add(time.Minute), time.Now().Add(2 * time.Minute)}
		WatchDates(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), func() Validity { return v })
		time.Sleep(3 * time.Minute)
	})
	require.Regexp(t, `^.*not yet valid.*\n.*valid again.*\n.*expired at.*\n$`, log.String())
}
