//go:build unix

package child

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// StartupTimeout is how long a program may take to show something.
	StartupTimeout = 3 * time.Second
	// killAfter is how long one that is to end may take for that.
	killAfter = 500 * time.Millisecond
)

// Result is how a program ended.
type Result struct {
	Code   int    // its exit code; -1: a signal ended it
	Signal string // that signal, such as SIGKILL; empty: none
	// TimedOut: it was ended since it had shown nothing in the time it had. What it wrote to standard output later was
	// dropped, so that it does not stand before that of another program.
	TimedOut bool
	// Interrupted: SIGINT or SIGTERM ended it, or the user told it to end, by a key or by a signal to this process,
	// whatever it made of that.
	Interrupted bool
	Stderr      []byte // the last 4,096 bytes that it wrote to standard error
}

// Err is nil when the exit code is 0.
func (r Result) Err() error {
	switch {
	case r.Signal != "":
		return fmt.Errorf("signal=%s", r.Signal)
	case r.Code != 0:
		return fmt.Errorf("exit_code=%d", r.Code)
	}
	return nil
}

// program is one that runs.
type program struct {
	cmd         *exec.Cmd
	guard       *guard
	shown       atomic.Int32
	ended       atomic.Bool
	interrupted atomic.Bool
}

// The first output and the end of the time for it may come in the same instant: whoever changes program.shown from
// nothing decides.
const (
	nothing int32 = iota
	something
	tooLate
)

// Run runs c on the streams, which it sets, and returns when c has ended and all that it had written was passed on.
// Programs that c left behind do not hold that up. startup is how long c may show nothing; 0 = for ever. What comes on
// signals is passed on to c and its children. They are killed if this process dies first.
//
// An error means that c could not be started, or that part of its input or output was lost. In the
// second case c has run.
func (s *Streams) Run(c *exec.Cmd, startup time.Duration, signals <-chan os.Signal) (Result, error) {
	runtime.LockOSThread() // for dieWithParent
	defer runtime.UnlockOSThread()
	p := &program{cmd: c, guard: startGuard()}
	defer p.guard.release()
	l, err := s.connect(p)
	if err != nil {
		return Result{}, err
	}
	if err := l.start(); err != nil {
		return Result{}, err
	}
	exited := make(chan struct{})
	go func() {
		_ = c.Wait() // the state says more
		close(exited)
	}()
	timedOut := p.wait(exited, startup, signals, l.resize)
	p.guard.release()
	p.ended.Store(true)
	err = l.end()
	s.stdout = string(l.stdoutTail)

	r := Result{Code: c.ProcessState.ExitCode(), TimedOut: timedOut, Interrupted: p.interrupted.Load(), Stderr: l.stderrTail}
	if w, _ := c.ProcessState.Sys().(syscall.WaitStatus); w.Signaled() {
		r.Signal = unix.SignalName(w.Signal())
		r.Interrupted = r.Interrupted || !timedOut && (w.Signal() == syscall.SIGINT || w.Signal() == syscall.SIGTERM)
	}
	return r, err
}

// Stdout returns the last 4,096 bytes that the latest program wrote to standard output.
func (s *Streams) Stdout() []byte { return []byte(s.stdout) }

// wait returns when the program has ended. timedOut: because it was too late to show something.
func (p *program) wait(exited <-chan struct{}, startup time.Duration, signals <-chan os.Signal, resize func()) (timedOut bool) {
	var late, kill <-chan time.Time
	if startup > 0 {
		late = time.After(startup)
	}
	for {
		select {
		case <-exited:
			if timedOut {
				p.signal(syscall.SIGKILL) // what it left behind must not go on with the work
			}
			return timedOut
		case <-late:
			if timedOut = p.shown.CompareAndSwap(nothing, tooLate); timedOut {
				p.signal(syscall.SIGTERM)
				kill = time.After(killAfter)
			}
		case <-kill:
			p.signal(syscall.SIGKILL)
		case sig := <-signals:
			if sig == syscall.SIGWINCH {
				resize()
				continue
			}
			p.interrupted.Store(true)
			p.signal(sig.(syscall.Signal))
		}
	}
}

// signal reaches the program and its children, but for those in a session or group of their own.
func (p *program) signal(s syscall.Signal) { _ = syscall.Kill(-p.cmd.Process.Pid, s) } // fails when all are gone
