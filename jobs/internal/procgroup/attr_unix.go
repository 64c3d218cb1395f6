//go:build unix && !linux

package procgroup

import "syscall"

func leaderAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
