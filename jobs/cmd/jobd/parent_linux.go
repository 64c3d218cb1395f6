package main

import (
	"os/exec"
	"syscall"
)

// endWithParent makes the kernel send SIGTERM to cmd's process when this process dies.
func endWithParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} }
