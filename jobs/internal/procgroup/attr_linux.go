package procgroup

import "syscall"

// leaderAttr returns the attributes for the leader of a new process group. They include a
// parent-death signal, which reaches the leader even without a watchdog.
func leaderAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}
