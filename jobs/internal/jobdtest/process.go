package jobdtest

import (
	"context"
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

// Await polls check until it returns nil. After [Timeout], or when ctx ends, it returns the last error.
func Await(ctx context.Context, what string, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	for delay := 5 * time.Millisecond; ; delay = min(2*delay, 200*time.Millisecond) {
		err := check()
		if err == nil {
			return nil
		}
		if !Sleep(ctx, delay) {
			return fmt.Errorf("gave up waiting for %s: %w", what, err)
		}
	}
}

// Sleep waits for d and reports whether ctx is still live.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Process is a child process. It is killed if its parent dies, and is safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	log    string
	offset int64 // where its output starts in log
	done   chan struct{}
}

// Start starts cmd and appends its standard output and standard error to the file log.
func Start(cmd *exec.Cmd, log string) (*Process, error) {
	file, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	fmt.Fprintf(file, "--- %s %s\n", time.Now().Format("15:04:05.000"), cmd)
	p := &Process{cmd: cmd, log: log, done: make(chan struct{})}
	if p.offset, err = file.Seek(0, io.SeekEnd); err != nil {
		return nil, err
	}
	cmd.Stdout, cmd.Stderr = file, file
	killWithParent(cmd)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // AwaitExit checks the status
	}()
	return p, nil
}

// Running reports whether the process has yet to exit. It is false for nil.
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

// Kill sends SIGKILL to a running process and waits for it to exit.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.cmd.Process.Kill() // fails only if it has just exited
		<-p.done
	}
}

// Terminate sends SIGTERM and waits for exit code 0.
func (p *Process) Terminate(ctx context.Context) error {
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return fmt.Errorf("%s: %w", p.log, err)
	}
	return p.AwaitExit(ctx, 0)
}

// AwaitExit waits for the process to exit with the given code.
func (p *Process) AwaitExit(ctx context.Context, code int) error {
	select {
	case <-p.done:
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(Timeout):
		_ = p.cmd.Process.Signal(syscall.SIGQUIT) // logs the goroutine stacks
		Sleep(ctx, time.Second)
		return fmt.Errorf("%s: no exit within %v", p.log, Timeout)
	}
	if state := p.cmd.ProcessState; state.ExitCode() != code {
		return fmt.Errorf("%s: %v, want exit status %d", p.log, state, code)
	}
	return nil
}

// Output returns what has been logged since the process started.
func (p *Process) Output() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(b[p.offset:])
}

// PeakRSS returns the most bytes that the running process has had resident.
func (p *Process) PeakRSS() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	var kib int64
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(rest, &kib)
	return kib << 10, err
}
