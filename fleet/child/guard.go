//go:build unix

package child

import (
	"fmt"
	"io"
	"os/exec"
	"syscall"
)

// guard kills a program's process group if this process dies before the program has ended. The
// program has a session of its own, so a signal to our group misses it, and SIGKILL cannot be
// forwarded. The guard is a shell in a third session that waits for the end of a pipe from us.
//
// A nil guard does nothing. Without /bin/sh, only dieWithParent is left.
type guard struct {
	shell *exec.Cmd
	pipe  io.WriteCloser
}

const guardScript = `read group && [ "$group" ] && ! read released && kill -s KILL -- "-$group"`

// startGuard returns nil if the shell cannot be started.
func startGuard() *guard {
	shell := exec.Command("/bin/sh", "-c", guardScript, "fleet-guard")
	shell.Dir, shell.Env, shell.SysProcAttr = "/", []string{}, &syscall.SysProcAttr{Setsid: true}
	pipe, err := shell.StdinPipe()
	if err != nil || shell.Start() != nil {
		return nil
	}
	return &guard{shell, pipe}
}

// watch names the process group to kill.
func (g *guard) watch(group int) {
	if g != nil {
		_, _ = fmt.Fprintln(g.pipe, group) // fails only if the guard was killed
	}
}

// release ends the guard without a kill, so processes that the program left behind keep running.
// It may be called again.
func (g *guard) release() {
	if g != nil && g.shell.ProcessState == nil {
		_, _ = fmt.Fprintln(g.pipe)
		_ = g.shell.Wait() // its exit status means nothing
	}
}
