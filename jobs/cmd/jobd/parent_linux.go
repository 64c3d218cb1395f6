package main

import (
	"os/exec"
	"syscall"
)

// endWithParent makes the kernel end the node when this process is killed.
func endWithParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} }
