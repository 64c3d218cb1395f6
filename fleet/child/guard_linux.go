package child

import "syscall"

// dieWithParent has the kernel kill the program, though not its children, when the thread that
// started it ends. That covers the time until the guard has learned the program's process group.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
