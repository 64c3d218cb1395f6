package procgroup

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// In many containers, init does not reap orphans.
func TestAZombieDoesNotKeepItsGroupAlive(t *testing.T) {
	join := func(group int) *exec.Cmd {
		cmd := exec.Command("sleep", "100")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		return cmd
	}
	leader := join(0)
	member := join(leader.Process.Pid)
	require.NoError(t, leader.Process.Kill())
	require.Error(t, leader.Wait())
	require.True(t, alive(leader.Process))
	require.NoError(t, member.Process.Kill())
	require.Eventually(t, func() bool { return !alive(leader.Process) }, 30*time.Second, 5*time.Millisecond)
}
