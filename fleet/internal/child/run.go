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
	// StartupTimeout is how long a program may take to produce its first output.
	StartupTimeout = 3 * time.Second
	// startupTicks is the number of steps in which the startup timeout is counted.
	startupTicks = 30
	// killAfter is the delay between SIGTERM and SIGKILL after a startup timeout.
	killAfter = 500 * time.Millisecond
)

// TailSize is how many bytes of the end of each output stream are kept.
const TailSize = 4096

// Result is how a program ended.
type Result struct {
	Code   int    // exit code, or -1 if a signal killed the program
	Signal string // name of the signal that killed the program, such as SIGKILL, or empty
	// TimedOut reports that the program was stopped because it produced no output within the
	// startup timeout. Its later standard output was discarded, so that it does not precede the
	// next program's.
	TimedOut bool
	// Interrupted reports that SIGINT or SIGTERM killed the program, or that the user interrupted
	// it with a key or a signal to this process, regardless of how the program reacted. In a
	// raw terminal, Ctrl-C counts only if the program then exits with 130.
	Interrupted bool
	Stderr      []byte // the last 4,096 bytes that it wrote to standard error
}

// Err returns an error that names the signal or exit code, or nil if the exit code is 0.
func (r Result) Err() error {
	switch {
	case r.Signal != "":
		return fmt.Errorf("signal=%s", r.Signal)
	case r.Code != 0:
		return fmt.Errorf("exit_code=%d", r.Code)
	}
	return nil
}

// program is a running child process.
type program struct {
	cmd         *exec.Cmd
	guard       *guard
	outputState atomic.Int32
	ended       atomic.Bool
	interrupted atomic.Bool
	gotCtrlC    atomic.Bool // the key was forwarded; in a raw terminal it is ordinary input
}

// Values of program.outputState. A program's first output can race with its startup timeout. Each
// tries to replace noOutput with CompareAndSwap, so only the earlier one takes effect.
const (
	noOutput int32 = iota
	sawOutput
	startupExpired
)

// Run connects c to the streams and runs it. It returns when c has exited and all its output has
// been forwarded, without waiting for processes that c left behind. startup is how long c may take
// to produce its first output; 0 means no limit. Signals that arrive on the signals channel are
// forwarded to c and its children, which are killed if this process dies first.
//
// An error means that c could not be started, or that part of its input or output was lost. In the
// second case c has run.
func (s *Streams) Run(c *exec.Cmd, startup time.Duration, signals <-chan os.Signal) (Result, error) {
	// Keep this thread alive: on Linux, the parent-death signal (see dieWithParent) kills the child
	// when the thread that started it exits.
	runtime.LockOSThread()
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
		_ = c.Wait() // the exit status is read from c.ProcessState
		close(exited)
	}()
	timedOut := p.wait(exited, startup, signals, l.resize)
	p.guard.release()
	p.ended.Store(true)
	err = l.end()
	s.stdout = l.stdoutTail

	r := Result{Code: c.ProcessState.ExitCode(), TimedOut: timedOut, Interrupted: p.interrupted.Load(), Stderr: l.stderrTail}
	if w, _ := c.ProcessState.Sys().(syscall.WaitStatus); w.Signaled() {
		r.Signal = unix.SignalName(w.Signal())
		r.Interrupted = r.Interrupted || !timedOut && (w.Signal() == syscall.SIGINT || w.Signal() == syscall.SIGTERM)
	}
	// A program with a raw terminal, such as ssh -t, reports an interrupt only by its exit code.
	if r.Code == 128+int(syscall.SIGINT) && !timedOut && l.mayHaveReadCtrlC() {
		r.Interrupted = true
	}
	return r, err
}

// Stdout returns the last 4,096 bytes that the latest program wrote to standard output.
func (s *Streams) Stdout() []byte { return s.stdout }

// wait forwards signals and enforces the startup timeout until the program exits. It reports
// whether that timeout expired.
func (p *program) wait(exited <-chan struct{}, startup time.Duration, signals <-chan os.Signal, resize func()) (timedOut bool) {
	// A ticker drops the ticks that are not received, so time in which this process is suspended does
	// not count. The program may have finished meanwhile, with its output still unread.
	var tick, kill <-chan time.Time
	ticksLeft := startupTicks
	if startup > 0 {
		tick = time.Tick(max(startup/startupTicks, 1))
	}

	for {
		select {
		case <-exited:
			if timedOut {
				p.signal(syscall.SIGKILL) // kill any children that the timed-out program left running
			}
			return timedOut
		case <-tick:
			ticksLeft--
			if ticksLeft > 0 {
				continue
			}

			tick = nil
			timedOut = p.outputState.CompareAndSwap(noOutput, startupExpired)
			if timedOut {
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

// signal sends s to the program's process group. Children in their own session or group do not get
// it.
func (p *program) signal(s syscall.Signal) { _ = syscall.Kill(-p.cmd.Process.Pid, s) } // fails if all have exited
