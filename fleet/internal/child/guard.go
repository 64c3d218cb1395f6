//go:build unix

package child

import (
	"fmt"
	"io"
	"os/exec"
	"syscall"
)

// guard kills a program's process group if this process dies before the program exits. The program
// runs in its own session, so a signal to our process group misses it, and SIGKILL cannot be
// forwarded. The guard is a shell in a third session that waits for EOF on a pipe from this
// process.
//
// A nil guard does nothing. Without /bin/sh, the only protection is Linux's parent-death signal;
// see dieWithParent.
type guard struct {
	shell *exec.Cmd
	pipe  io.WriteCloser
}

const guardScript = `read group && [ "$group" ] && ! read released && kill -s KILL -- "-$group"`

// startGuard starts a watchdog shell that kills a child's process group if this process dies. It
// returns nil if the shell cannot be started.
func startGuard() *guard {
	shell := exec.Command("/bin/sh", "-c", guardScript, "fleet-guard")
	shell.Dir = "/"
	shell.Env = []string{}
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	pipe, err := shell.StdinPipe()
	if err != nil || shell.Start() != nil {
		return nil
	}
	return &guard{shell, pipe}
}

// watch tells the watchdog shell which process group to kill if this process dies.
func (g *guard) watch(group int) {
	if g != nil {
		_, _ = fmt.Fprintln(g.pipe, group) // fails only if the watchdog shell was killed
	}
}

// release stops the watchdog shell without killing the child's process group, so processes that the
// child left behind keep running. It is idempotent.
func (g *guard) release() {
	if g != nil && g.shell.ProcessState == nil {
		_, _ = fmt.Fprintln(g.pipe)
		_ = g.shell.Wait() // the shell's exit status is irrelevant
	}
}
