// Package procgroup runs a command in its own process group, so that stopping the command also
// stops the processes it started. On systems other than Unix only the command itself is killed,
// with no grace period.
package procgroup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"
)

// Command describes one run. Args is required.
type Command struct {
	Args      []string
	Env       []string // nil means this process's environment
	Stdin     []byte
	MaxOutput int             // number of final bytes to keep of stdout and stderr combined
	Grace     time.Duration   // delay between SIGTERM and SIGKILL
	Kill      <-chan struct{} // closing it ends the grace period early; optional
}

// Run runs the command, and returns its output and its exit status as an error. If the command
// exits by itself, its background processes keep running and do not affect the result.
//
// If ctx is done first, Run stops the whole group and returns an error that wraps the cause,
// whatever the exit status. If this process dies first, a watchdog stops the group. The watchdog
// needs /bin/sh, and is armed just after the command starts, before the command gets its input.
//
// Child processes are left behind if they run in the background or leave the process group. That
// also happens if the worker is killed on a system without /bin/sh, and on Windows. Windows gives
// no grace period, so commands should avoid children there.
func (c Command) Run(ctx context.Context) ([]byte, error) {
	if ctx.Err() != nil {
		return nil, fmt.Errorf("not started: %w", context.Cause(ctx))
	}
	p, err := openPipes(c.MaxOutput)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(c.Args[0], c.Args[1:]...)
	cmd.Env = c.Env
	cmd.Stdin = p.childIn
	cmd.Stdout = p.childOut
	cmd.Stderr = p.childOut
	err = c.supervise(ctx, cmd, p)
	return p.finish(), err
}

func (c Command) supervise(ctx context.Context, cmd *exec.Cmd, p *pipes) error {
	runtime.LockOSThread() // the parent-death signal is tied to the thread that starts the command
	defer runtime.UnlockOSThread()
	release, err := start(cmd, c.Grace)
	go p.feed(c.Stdin) // send the input only after the watchdog knows the group
	if err != nil {
		return err
	}
	defer release()
	stopped := make(chan struct{})
	disarm := context.AfterFunc(ctx, func() {
		defer close(stopped)
		c.stop(cmd.Process)
	})
	if err := cmd.Wait(); disarm() {
		return err
	}
	<-stopped
	return fmt.Errorf("stopped: %w", context.Cause(ctx))
}

// stop sends SIGTERM to the group and waits until the group has exited or the grace period is over.
// It then sends SIGKILL to any remaining process. It polls because a process can wait only for its
// own children.
func (c Command) stop(leader *os.Process) {
	terminate(leader)
	defer kill(leader) // also kills a process that was forked during the last scan of the group
	deadline := time.After(c.Grace)
	for alive(leader) {
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-deadline:
		case <-c.Kill:
		}
		return
	}
}
