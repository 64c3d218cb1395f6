//go:build unix

package procgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// watchdogScript reads a process group id and waits for the end of its input, which means that this
// process has died. It then stops the group with a grace period of $1 seconds.
const watchdogScript = `
read group || exit
read eof
kill -s TERM -- "-$group" || exit
kill -s CONT -- "-$group"
left=$1
while [ "$left" -gt 0 ]; do
	sleep 1
	kill -s 0 -- "-$group" || exit
	left=$((left - 1))
done
kill -s KILL -- "-$group"`

// start starts cmd as the leader of a new process group. Until release is called, the group is
// stopped if this process dies.
func start(cmd *exec.Cmd, grace time.Duration) (release func(), err error) {
	cmd.SysProcAttr = leaderAttr()
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript, "watchdog", fmt.Sprint(int(math.Ceil(grace.Seconds()))))
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // its own group, so signals to ours or the command's miss it
	input, err := watchdog.StdinPipe()
	if err == nil {
		err = watchdog.Start()
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return func() {}, cmd.Start() // minimal containers have no shell
	}
	if err != nil {
		return nil, fmt.Errorf("start watchdog: %w", err)
	}
	release = func() {
		_ = watchdog.Process.Kill()
		_ = watchdog.Wait()
	}
	if err := cmd.Start(); err != nil {
		release()
		return nil, err
	}
	fmt.Fprintln(input, cmd.Process.Pid)
	return release, nil
}

func terminate(leader *os.Process) {
	_ = syscall.Kill(-leader.Pid, syscall.SIGTERM)
	_ = syscall.Kill(-leader.Pid, syscall.SIGCONT) // a suspended process cannot handle SIGTERM
}

// alive reports whether any process in the group is still running. It also checks the leader by its
// own pid, in case the leader has moved to another group.
func alive(leader *os.Process) bool {
	return leader.Signal(syscall.Signal(0)) == nil || syscall.Kill(-leader.Pid, 0) == nil && !onlyZombies(leader.Pid)
}

func kill(leader *os.Process) {
	_ = syscall.Kill(-leader.Pid, syscall.SIGKILL)
	_ = leader.Kill()
}
