// Package testserver starts, kills, pauses and restarts real servers on 127.0.0.1 for tests. It
// inspects them with a small client of its own, so that a test's observations do not depend on the
// code under test. It imports nothing from the library.
package testserver

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
	"github.com/fdengine/fullduplex/internal/testrig/process"
)

// startTimeout bounds the wait for a started server to become ready. It only detects hangs.
const startTimeout = 20 * time.Second

// pollEvery is the interval between readiness probes of a starting server.
const pollEvery = 3 * time.Millisecond

// Spec describes how to run a server.
type Spec struct {
	Binary  string                                  // name or path; looked up in PATH
	Package string                                  // Debian package to name in the message if Binary is missing
	Args    func(p Place) []string                  // returns the command-line arguments
	Ready   func(ctx context.Context, at Ask) error // probes the server once; returns nil if it is ready
}

// Ask identifies the server that Spec.Ready probes. If the server can report its process id, Ready
// should compare that with Pid, because another process may own the port.
type Ask struct {
	Addr string
	Pid  int
}

// Place is the port and directory assigned to a server.
type Place struct {
	Port int    // on 127.0.0.1
	Dir  string // working directory, preserved across restarts
}

// Process is one server process, which is killed when the test ends. Its methods must be called
// from the test's goroutine, and fail the test on error.
type Process struct {
	tb     testing.TB
	spec   Spec
	path   string
	place  Place
	cmd    *process.Process // nil while the server is down
	paused bool             // paused by Stop
}

// Start runs a server on a free port and returns when it is ready. Without the binary the test is skipped, or
// fails when FULLDUPLEX_REQUIRE_SERVERS is 1. It is also skipped under -short.
func Start(tb testing.TB, s Spec) *Process {
	tb.Helper()
	SkipIfShort(tb)
	path, err := exec.LookPath(s.Binary)
	if err != nil {
		Missing(tb, fmt.Sprintf("%s is not installed (Debian package %s)", s.Binary, s.Package))
	}
	p := &Process{tb: tb, spec: s, path: path, place: Place{Dir: tb.TempDir()}}
	tb.Cleanup(p.kill)
	// The port is free when it is chosen, and another process may take it before the server binds it.
	for range 5 {
		p.place.Port = freePorts(tb, 1)
		if err = p.run(); err == nil {
			return p
		}
		if !strings.Contains(p.Output(), "in use") {
			break
		}
	}
	tb.Fatalf("%s: %v\n%s", s.Binary, err, p.Output())
	return nil
}

// SkipIfShort skips a test that needs a server if -short is set.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	// Look up the flag, because testing.Short panics outside a test binary.
	if f := flag.Lookup("test.short"); f != nil && f.Value.String() == "true" {
		tb.Skip("-short: needs a server")
	}
}

// Missing skips the test because a server is unavailable, or fails it if FULLDUPLEX_REQUIRE_SERVERS
// is 1.
func Missing(tb testing.TB, what string) {
	tb.Helper()
	SkipIfShort(tb)
	if os.Getenv("FULLDUPLEX_REQUIRE_SERVERS") == "1" {
		tb.Fatal(what)
	}
	tb.Skip(what)
}

// Addr returns the server's host and port.
func (p *Process) Addr() string { return ports.Addr(p.place.Port) }

// Dir returns the server's working directory.
func (p *Process) Dir() string { return p.place.Dir }

// Pid returns the process id, or 0 if the server is not running.
func (p *Process) Pid() int {
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Pid()
}

// Output returns everything that the server has printed, across restarts.
func (p *Process) Output() string {
	b, err := os.ReadFile(p.logPath())
	if err != nil {
		return err.Error()
	}
	return string(b)
}

func (p *Process) logPath() string { return filepath.Join(p.place.Dir, "output.log") }

// run starts the process and waits until it is ready or has exited.
func (p *Process) run() error {
	cmd := exec.Command(p.path, p.spec.Args(p.place)...)
	cmd.Dir = p.place.Dir
	started, err := process.Start(cmd, p.logPath())
	if err != nil {
		return err
	}
	p.cmd, p.paused = started, false

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		err := p.spec.Ready(ctx, Ask{Addr: p.Addr(), Pid: started.Pid()})
		if err == nil {
			return nil
		}
		select {
		case <-started.Done():
			p.cmd = nil
			return errors.New("it ended while starting")
		case <-ctx.Done():
			p.kill()
			return fmt.Errorf("not ready in %v: %w", startTimeout, err)
		case <-tick.C:
		}
	}
}

// Kill9 sends SIGKILL and waits for the process to exit, even if it is paused. It does nothing if
// the process is not running.
func (p *Process) Kill9() {
	p.tb.Helper()
	p.kill()
}

func (p *Process) kill() {
	p.cmd.Kill()
	p.cmd = nil
}

// Restart kills the server if it is running, starts it again with the same port and directory, and
// waits until it is ready.
func (p *Process) Restart() {
	p.tb.Helper()
	p.kill()
	if err := p.run(); err != nil {
		p.tb.Fatalf("restart of %s: %v\n%s", p.spec.Binary, err, p.Output())
	}
}

// Stop pauses the process with SIGSTOP and waits until it has stopped. Its sockets stay open, and
// the kernel continues to accept connections and data for it.
func (p *Process) Stop() {
	p.tb.Helper()
	p.signal(p.cmd.Pause)
	p.paused = true
}

// Cont resumes a stopped process with SIGCONT.
func (p *Process) Cont() {
	p.tb.Helper()
	p.signal(p.cmd.Resume)
	p.paused = false
}

func (p *Process) signal(send func() error) {
	p.tb.Helper()
	if p.cmd == nil {
		p.tb.Fatalf("%s does not run", p.spec.Binary)
	}
	if err := send(); errors.Is(err, errors.ErrUnsupported) {
		p.tb.Skip("this system cannot stop a process")
	} else if err != nil {
		p.tb.Fatalf("%s: %v", p.spec.Binary, err)
	}
}
