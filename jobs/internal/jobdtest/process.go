package jobdtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/testrig/process"
)

// Timeout bounds every wait. It detects hangs and is not a performance requirement.
const Timeout = process.Timeout

// Await polls check until it returns nil. After [Timeout], or when ctx ends, it returns the last error.
func Await(ctx context.Context, what string, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	for delay := 5 * time.Millisecond; ; delay = min(2*delay, 200*time.Millisecond) {
		err := check()
		if err == nil {
			return nil
		}
		if !ctxtime.Sleep(ctx, delay) {
			return fmt.Errorf("gave up waiting for %s: %w", what, err)
		}
	}
}

// Process is a node, a worker or another client. The zero value is not running.
type Process struct{ *process.Process }

// Start appends the time and the command line to the file log, and then starts cmd, which logs there.
func Start(cmd *exec.Cmd, log string) (Process, error) {
	file, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return Process{}, err
	}
	defer file.Close()
	fmt.Fprintf(file, "--- %s %s\n", time.Now().Format("15:04:05.000"), cmd)
	p, err := process.Start(cmd, log)
	return Process{p}, err
}

// AwaitOutput waits until the process has written text.
func (p Process) AwaitOutput(ctx context.Context, text string) error {
	return Await(ctx, text, func() error {
		if out := p.Output(); !strings.Contains(out, text) {
			return errors.New(out)
		}
		return nil
	})
}
