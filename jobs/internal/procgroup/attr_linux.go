package procgroup

import "syscall"

// leaderAttr includes a parent-death signal, which reaches the leader even without a watchdog.
func leaderAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}
