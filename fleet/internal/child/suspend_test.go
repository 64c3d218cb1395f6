//go:build unix

package child

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The time in which this process does not run is no part of the startup timeout, which goes on after it.
func TestStartupTimeoutLeavesOutASuspension(t *testing.T) {
	p := &program{cmd: exec.Command("sleep", "100")}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, p.cmd.Start())
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait()
	})

	for _, suspension := range []time.Duration{StartupTimeout + time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			p.outputState.Store(noOutput)
			exited, signals := make(chan struct{}), make(chan os.Signal)
			suspend := func() { time.Sleep(suspension) }
			go p.wait(exited, StartupTimeout, signals, suspend)
			defer close(exited)

			signals <- syscall.SIGWINCH
			time.Sleep(suspension + StartupTimeout*9/10)
			require.Equal(t, noOutput, p.outputState.Load())

			time.Sleep(StartupTimeout / 10)
			synctest.Wait()
			require.Equal(t, startupExpired, p.outputState.Load())
		})
	}
}
