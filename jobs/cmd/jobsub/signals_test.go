package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const (
	testWait = 30 * time.Second
	testPoll = 5 * time.Millisecond
)

// jobsubProcess is a running jobsub process.
type jobsubProcess struct {
	*exec.Cmd
	in   *os.File
	out  bytes.Buffer
	errs *bufio.Reader
}

// binaries holds the builds of jobsub. TestMain removes the directory.
var binaries struct {
	sync.Mutex
	dir string
}

// binary returns a jobsub that forces as many parts as this process does. It builds each one once.
func binary() (name string, err error) {
	binaries.Lock()
	defer binaries.Unlock()
	if binaries.dir == "" {
		if binaries.dir, err = os.MkdirTemp("", "jobsub"); err != nil {
			return "", err
		}
	}
	name = filepath.Join(binaries.dir, fmt.Sprint(parts.Forced()), "jobsub")
	if _, err := os.Stat(name); err == nil {
		return name, nil
	}
	force := fmt.Sprint("-ldflags=-X github.com/fdengine/fullduplex/internal/parts.forced=", parts.Forced())
	if out, err := exec.Command("go", "build", force, "-o", name, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return name, nil
}

// start starts jobsub as a process, which is killed when the test ends.
func start(t *testing.T, args ...string) *jobsubProcess {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("a process cannot be interrupted there")
	}
	name, err := binary()
	require.NoError(t, err)
	in, pipe, err := os.Pipe()
	require.NoError(t, err)
	b := &jobsubProcess{Cmd: exec.Command(name, args...), in: pipe}
	b.Stdin, b.Stdout = in, &b.out
	errs, err := b.StderrPipe()
	require.NoError(t, err)
	b.errs = bufio.NewReader(errs)
	require.NoError(t, b.Start())
	t.Cleanup(func() {
		if b.ProcessState == nil {
			_ = b.Process.Kill() // fails only if the process has already exited
			_ = b.Wait()
		}
		_ = in.Close()
		_ = pipe.Close()
	})
	return b
}

// await reads standard error through the first line that contains text, and returns what it read.
func (b *jobsubProcess) await(t *testing.T, text string) string {
	t.Helper()
	var all strings.Builder
	for {
		line, err := b.errs.ReadString('\n')
		all.WriteString(line)
		require.NoError(t, err, "waiting for %q in %q", text, all.String())
		if strings.Contains(line, text) {
			return all.String()
		}
	}
}

// end waits for the process and returns its exit code and the rest of standard error.
func (b *jobsubProcess) end(t *testing.T) (int, string) {
	t.Helper()
	var rest bytes.Buffer
	_, err := rest.ReadFrom(b.errs)
	require.NoError(t, err)
	_ = b.Wait() // the exit code is returned instead
	return b.ProcessState.ExitCode(), rest.String()
}

func TestInterruptDrainsPrintsAccountAndExits130(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]os.Signal{"SIGINT": os.Interrupt, "SIGTERM": syscall.SIGTERM} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := start(t, "submit", "--format", "lines", "--to", "embedded:", "--rate", "400", "--quiet")
			// Write more than the pipe and the read buffers hold, so that jobsub has accepted many
			// jobs by the time the writes return.
			line := strings.Repeat("x", 499) + "\n"
			for range 1000 {
				_, err := b.in.WriteString(line)
				require.NoError(t, err)
			}
			require.NoError(t, b.Process.Signal(sig))
			code, errs := b.end(t)
			require.Equal(t, exitInterrupted, code, errs)
			var accepted, answered, notSent, maybe int
			_, err := fmt.Sscanf(lastLine(b.out.String()), "account: accepted=%d answered=%d not_sent=%d maybe=%d", &accepted, &answered, &notSent, &maybe)
			require.NoError(t, err, b.out.String())
			require.Positive(t, accepted)
			require.Less(t, accepted, 1000, "the rest is still in the pipe")
			require.Equal(t, accepted, answered, "a server that answers leaves nothing in doubt")
			require.Contains(t, errs, fmt.Sprintf("--from-line %d", accepted+1))
		})
	}
}

func TestInterruptWithSilentServerExitsAfterDrainTimeout(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	b := start(t, "submit", "--format", "lines", "--to", "redis://"+s.Addr(), "--drain", "300ms")
	_, err := b.in.WriteString("one\n")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.Int("XLEN", "jobs") == 1 }, testWait, testPoll)
	s.Text("PING") // an extra round trip, since XLEN may be answered before the server has replied to the first job
	s.Stop()
	_, err = b.in.WriteString("two\nthree\n")
	require.NoError(t, err)
	b.await(t, "in_flight=2")
	begin := time.Now()
	require.NoError(t, b.Process.Signal(os.Interrupt))
	code, errs := b.end(t)
	s.Cont()
	require.Equal(t, exitInterrupted, code, errs)
	require.Less(t, time.Since(begin), 10*time.Second, "the default of --drain")
	require.Contains(t, errs, "300ms after the interruption")
	require.Regexp(t, accountLine, lastLine(b.out.String()))
}

func TestSecondInterruptExitsImmediatelyWithAccount(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	b := start(t, "submit", "--format", "lines", "--to", "redis://"+s.Addr(), "--drain", "1h")
	_, err := b.in.WriteString("one\n")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.Int("XLEN", "jobs") == 1 }, testWait, testPoll)
	s.Text("PING") // an extra round trip, since XLEN may be answered before the server has replied to the first job
	s.Stop()
	_, err = b.in.WriteString("two\n")
	require.NoError(t, err)
	b.await(t, "in_flight=1")
	require.NoError(t, b.Process.Signal(os.Interrupt))
	b.await(t, "interrupt again to stop now")
	require.NoError(t, b.Process.Signal(os.Interrupt))
	code, errs := b.end(t)
	s.Cont()
	require.Equal(t, exitInterrupted, code)
	require.Regexp(t, accountLine, lastLine(errs))
}
