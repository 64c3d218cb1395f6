package process

import (
	"os/exec"
	"syscall"
)

// KillWithParent makes the kernel kill the command if this process dies without cleaning up.
func KillWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
