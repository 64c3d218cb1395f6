// Package testserver starts real servers on 127.0.0.1 for tests, kills, stops and restarts them, and asks them
// what they know through a small client of its own, so that the witness of a test does not depend on the code
// under test. It knows how a process is run and when it is ready; it knows nothing of the library. For tests only.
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

// startTimeout bounds the wait until a started server answers; it only decides when a broken one is given up.
const startTimeout = 20 * time.Second

// pollEvery is how often a server that is starting is asked.
const pollEvery = 3 * time.Millisecond

// Spec says how a server is run.
type Spec struct {
	Binary  string                                  // name or path; looked up in PATH
	Package string                                  // the Debian package that has it, for the message when it is missing
	Args    func(p Place) []string                  // its command line
	Ready   func(ctx context.Context, at Ask) error // one attempt: nil once it serves
}

// Ask is whom Ready asks. A server that can name its process should be compared with Pid: the port may belong to
// a stranger.
type Ask struct {
	Addr string
	Pid  int
}

// Place is where a server runs.
type Place struct {
	Port int    // on 127.0.0.1
	Dir  string // its working directory, kept over restarts
}

// Process is one server. Its methods belong to the goroutine of the test and fail the test when they cannot do
// what they say. The process ends with the test.
type Process struct {
	tb     testing.TB
	spec   Spec
	path   string
	place  Place
	cmd    *process.Process // nil while it is down
	halted bool             // by Stop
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
	tb.Cleanup(p.end)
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
	// Not testing.Short, which panics outside a test binary.
	if f := flag.Lookup("test.short"); f != nil && f.Value.String() == "true" {
		tb.Skip("-short: needs a server")
	}
}

// Missing skips the test for want of a server, or fails it when FULLDUPLEX_REQUIRE_SERVERS is 1.
func Missing(tb testing.TB, what string) {
	tb.Helper()
	SkipIfShort(tb)
	if os.Getenv("FULLDUPLEX_REQUIRE_SERVERS") == "1" {
		tb.Fatal(what)
	}
	tb.Skip(what)
}

// Addr is host and port.
func (p *Process) Addr() string { return ports.Addr(p.place.Port) }

// Dir is the working directory.
func (p *Process) Dir() string { return p.place.Dir }

// Pid is the process id, 0 when it does not run.
func (p *Process) Pid() int {
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Pid()
}

// Output is what the server printed, over all its starts.
func (p *Process) Output() string {
	b, err := os.ReadFile(p.logPath())
	if err != nil {
		return err.Error()
	}
	return string(b)
}

func (p *Process) logPath() string { return filepath.Join(p.place.Dir, "output.log") }

// run starts the process and waits until it is ready or has ended.
func (p *Process) run() error {
	cmd := exec.Command(p.path, p.spec.Args(p.place)...)
	cmd.Dir = p.place.Dir
	started, err := process.Start(cmd, p.logPath())
	if err != nil {
		return err
	}
	p.cmd, p.halted = started, false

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
			p.end()
			return fmt.Errorf("not ready in %v: %w", startTimeout, err)
		case <-tick.C:
		}
	}
}

// Kill9 ends the process without warning and returns when it is gone, also when it was stopped. Nothing happens
// when it does not run.
func (p *Process) Kill9() {
	p.tb.Helper()
	p.end()
}

func (p *Process) end() {
	p.cmd.Kill()
	p.cmd = nil
}

// Restart starts the server again on the same port and directory, after a Kill9 when it still runs, and returns
// when it is ready.
func (p *Process) Restart() {
	p.tb.Helper()
	p.end()
	if err := p.run(); err != nil {
		p.tb.Fatalf("restart of %s: %v\n%s", p.spec.Binary, err, p.Output())
	}
}

// Stop halts the process (SIGSTOP) and returns when it has halted: its sockets stay open and the kernel goes on
// accepting connections and bytes for it.
func (p *Process) Stop() {
	p.tb.Helper()
	p.signal(p.cmd.Pause)
	p.halted = true
}

// Cont lets a stopped process go on (SIGCONT).
func (p *Process) Cont() {
	p.tb.Helper()
	p.signal(p.cmd.Resume)
	p.halted = false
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
