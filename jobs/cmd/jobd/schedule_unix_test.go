//go:build unix

package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSchedulerSurvivesHangup(t *testing.T) {
	t.Parallel()
	crontab := filepath.Join(t.TempDir(), "crontab")
	require.NoError(t, os.WriteFile(crontab, []byte("* * * * * q x\n"), 0o600))
	d := startJobd(t, "schedule", "--to", "jobd://"+startNodes(t, 1, 100*time.Millisecond).addrs[0], crontab)
	d.awaitLog("is due at")
	require.NoError(t, d.Signal(syscall.SIGHUP))
	d.awaitLog("ignoring SIGHUP")
	require.NoError(t, d.Signal(syscall.SIGTERM))
	require.Equal(t, exitDone, d.exitCode())
}
