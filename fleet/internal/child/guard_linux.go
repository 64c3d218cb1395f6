package child

import "syscall"

// dieWithParent makes the kernel kill the program, but not its children, when the thread that
// started it exits. That covers the time until the watchdog shell (see guard) knows which process
// group to kill.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
