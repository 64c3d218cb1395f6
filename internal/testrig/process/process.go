// Package process runs the child processes of tests and benchmarks, and logs their output to files.
package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Timeout bounds every wait. It detects hangs and is not a performance requirement.
const Timeout = 90 * time.Second

// Process is a child process. It is safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	log    string
	offset int64 // offset in log at which this process's output starts
	done   chan struct{}
}

// Start starts cmd with [KillWithParent]. It appends the standard output and the standard error to
// the file log, except where cmd already has a writer for them.
func Start(cmd *exec.Cmd, log string) (*Process, error) {
	file, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	p := &Process{cmd: cmd, log: log, done: make(chan struct{})}
	if p.offset, err = file.Seek(0, io.SeekEnd); err != nil {
		return nil, err
	}
	if cmd.Stdout == nil {
		cmd.Stdout = file
	}
	if cmd.Stderr == nil {
		cmd.Stderr = file
	}
	KillWithParent(cmd)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // Process.Wait reports the exit status
	}()
	return p, nil
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Done is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process is still running. It returns false if p is nil.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Signal sends sig without waiting for its effect.
func (p *Process) Signal(sig os.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("%s: signal %v: %w", p.log, sig, err)
	}
	return nil
}

// Kill sends SIGKILL and waits for the exit. It does nothing unless the process is running.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.cmd.Process.Kill() // fails only if it has just exited
		<-p.done
	}
}

// Terminate sends SIGTERM and waits for exit code 0.
func (p *Process) Terminate(ctx context.Context) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return p.AwaitExit(ctx, 0)
}

// Pause sends SIGSTOP and, where there is a /proc, waits until the process has stopped. The error is
// [errors.ErrUnsupported] on a system without that signal.
func (p *Process) Pause() error {
	if stopSignal == nil {
		return errors.ErrUnsupported
	}
	if err := p.Signal(stopSignal); err != nil {
		return err
	}
	for end := time.Now().Add(Timeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if !p.Unpaused() {
			return nil
		}
	}
	return fmt.Errorf("%s: not stopped within %v", p.log, Timeout)
}

// Unpaused reports whether /proc shows that the process exists and is not stopped.
func (p *Process) Unpaused() bool {
	// The format is "pid (name) state ...", and the name may contain parentheses.
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid()))
	return err == nil && !bytes.HasPrefix(stat[bytes.LastIndexByte(stat, ')')+1:], []byte(" T"))
}

// Resume sends SIGCONT to a paused process.
func (p *Process) Resume() error { return p.Signal(contSignal) }

// Wait waits for the process to exit and returns its exit code, which is -1 after a fatal signal.
func (p *Process) Wait(ctx context.Context) (code int, err error) {
	select {
	case <-p.done:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-time.After(Timeout):
		_ = p.Signal(syscall.SIGQUIT) // a Go program logs its goroutine stacks
		time.Sleep(time.Second)
		return 0, fmt.Errorf("%s: no exit within %v", p.log, Timeout)
	}
}

// AwaitExit waits for the process to exit with the given code.
func (p *Process) AwaitExit(ctx context.Context, want int) error {
	code, err := p.Wait(ctx)
	if err == nil && code != want {
		err = fmt.Errorf("%s: %v, want exit status %d", p.log, p.cmd.ProcessState, want)
	}
	return err
}

// Output returns what has been logged since the process started.
func (p *Process) Output() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(b[p.offset:])
}

// PeakRSS returns the peak resident set size of the running process, in bytes. It needs Linux.
func (p *Process) PeakRSS() (int64, error) {
	kib, err := p.procValue("status", "VmHWM")
	return kib << 10, err
}

// Written returns the bytes that the running process has written to storage. It needs Linux.
func (p *Process) Written() (int64, error) { return p.procValue("io", "write_bytes") }

func (p *Process) procValue(file, label string) (value int64, err error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.Pid(), file))
	_, rest, _ := strings.Cut(string(b), "\n"+label+":")
	if _, absent := fmt.Sscan(rest, &value); absent != nil {
		return 0, errors.Join(err, fmt.Errorf("process %d reports no %s: it may have exited", p.Pid(), label))
	}
	return value, nil
}
