//go:build unix

package child

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a test fixture that runs programs with standard streams that are not a terminal.
type rig struct {
	*Streams
	t       *testing.T
	signals chan os.Signal
}

// newRig returns a rig whose streams are temporary files. The input file contains in.
func newRig(t *testing.T, in string) *rig {
	file := func(name, content string) *os.File {
		name = filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	return &rig{NewStreams(file("in", in), file("out", ""), file("err", "")), t, make(chan os.Signal, 1)}
}

// sh runs a shell script with the given startup timeout and returns its result.
func (r *rig) sh(startup time.Duration, script string) Result {
	r.t.Helper()
	res, err := r.Run(exec.Command("sh", "-c", script), startup, r.signals)
	require.NoError(r.t, err)
	return res
}

func (r *rig) contents(f *os.File) string {
	b, err := os.ReadFile(f.Name())
	require.NoError(r.t, err)
	return string(b)
}

func TestResultReportsExitCodeOrSignal(t *testing.T) {
	for script, want := range map[string]Result{
		"exit 0":                       {},
		"exit 7":                       {Code: 7},
		"kill -KILL $$":                {Code: -1, Signal: "SIGKILL"},
		"kill -INT $$":                 {Code: -1, Signal: "SIGINT", Interrupted: true},
		"kill -TERM $$":                {Code: -1, Signal: "SIGTERM", Interrupted: true},
		"exec >&- 2>&-; exit 3":        {Code: 3},
		"echo why >&2; exec 2>&-":      {Stderr: []byte("why\n")},
		"exec 2>&-; sleep 0.1; exit 4": {Code: 4},
	} {
		require.Equal(t, want, newRig(t, "").sh(0, script), script)
	}
}

func TestStartFailureReturnsError(t *testing.T) {
	r := newRig(t, "")
	for _, c := range []*exec.Cmd{exec.Command("/nowhere/program"), {Path: "/bin/sh", Dir: "/nowhere"}, exec.Command(t.TempDir())} {
		_, err := r.Run(c, 0, r.signals)
		require.Error(t, err)
	}
	require.Zero(t, r.sh(0, "exit 0").Code, "the streams are as they were")
}

// If the first output races with the startup timeout, the program either succeeds with all its
// output or times out with none. Output of a timed-out program would otherwise precede that of the
// next program.
func TestStartupTimeoutRaceLeavesNoPartialOutput(t *testing.T) {
	t.Parallel()
	const startup = 30 * time.Millisecond
	for i := range 40 {
		r := newRig(t, "")
		res := r.sh(startup, "sleep 0.0"+strconv.Itoa(20+i%15)+"; echo out; sleep 0.02; echo put")
		if res.TimedOut {
			require.Empty(t, r.contents(r.out))
		} else {
			require.Equal(t, Result{}, res)
			require.Equal(t, "out\nput\n", r.contents(r.out))
		}
	}
}

// inheritedPipe passes the write end of a pipe to c as descriptor 3 and returns the read end. Reads
// return EOF once c, its children and the caller have all closed the write end.
func inheritedPipe(t *testing.T, c *exec.Cmd) *os.File {
	held, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _ = held.Close(); _ = w.Close() })
	c.ExtraFiles = []*os.File{w}
	return held
}

func TestStartupTimeoutKillsProgramAndChildren(t *testing.T) {
	r := newRig(t, "")
	res := r.sh(50*time.Millisecond, "sleep 100")
	require.Equal(t, Result{Code: -1, Signal: "SIGTERM", TimedOut: true}, res)

	signal.Ignore(syscall.SIGTERM) // the program and its child inherit the ignored signal
	// Restore the default handling of SIGTERM with Notify and Stop, since signal.Reset does not
	// undo signal.Ignore.
	defer func() {
		signal.Notify(r.signals, syscall.SIGTERM)
		signal.Stop(r.signals)
	}()
	c := exec.Command("sh", "-c", "sleep 100 & wait")
	held := inheritedPipe(t, c)
	began := time.Now()
	res, err := r.Run(c, 500*time.Millisecond, r.signals)
	require.NoError(t, err)
	require.Equal(t, Result{Code: -1, Signal: "SIGKILL", TimedOut: true}, res)
	require.GreaterOrEqual(t, time.Since(began), killAfter)
	require.NoError(t, c.ExtraFiles[0].Close())
	require.NoError(t, held.SetReadDeadline(time.Now().Add(time.Minute)))
	_, err = held.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "its child goes on")
}

func TestFirstOutputCancelsStartupTimeout(t *testing.T) {
	t.Parallel()
	require.Equal(t, Result{Stderr: []byte("begun\n")}, newRig(t, "").sh(3*time.Second, "echo begun >&2; sleep 3.2"))
}

func TestRunDoesNotWaitForBackgroundChildren(t *testing.T) {
	r := newRig(t, "")
	c := exec.Command("sh", "-c", "sleep 100 & echo $!")
	held := inheritedPipe(t, c)
	res, err := r.Run(c, 0, r.signals)
	require.NoError(t, err)
	require.Equal(t, Result{}, res)
	require.NoError(t, c.ExtraFiles[0].Close())
	require.NoError(t, held.SetReadDeadline(time.Now().Add(10*time.Millisecond)))
	_, err = held.Read(make([]byte, 1))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "what it left behind goes on")
	pid, err := strconv.Atoi(strings.TrimSpace(r.contents(r.out)))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
}

func TestResultKeepsLast4096BytesOfStderr(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer null.Close()
	r.err = null
	res := r.sh(0, "head -c 100000000 /dev/zero >&2; printf 'the end' >&2; exit 1")
	require.Equal(t, 1, res.Code)
	require.Equal(t, strings.Repeat("\x00", 4096-len("the end"))+"the end", string(res.Stderr))
}

func TestForwardedSignalAlwaysMarksResultInterrupted(t *testing.T) {
	r := newRig(t, "")
	errs, w, err := os.Pipe()
	require.NoError(t, err)
	defer errs.Close()
	defer w.Close()
	r.err = w
	go func() {
		if _, err := bufio.NewReader(errs).ReadString('\n'); err == nil {
			r.signals <- syscall.SIGINT
		}
	}()
	res := r.sh(0, "trap 'exit 5' INT; echo ready >&2; while :; do sleep 0.1; done")
	require.Equal(t, Result{Code: 5, Interrupted: true, Stderr: []byte("ready\n")}, res)

	r.signals <- syscall.SIGTERM // a signal that arrives before the program starts is forwarded too
	require.Equal(t, Result{Code: -1, Signal: "SIGTERM", Interrupted: true}, r.sh(0, "sleep 100"))
}

func TestSignalAfterStartupTimeoutCountsAsInterrupt(t *testing.T) {
	p := &program{cmd: exec.Command("sleep", "100")}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, p.cmd.Start())
	exited, signals := make(chan struct{}), make(chan os.Signal)
	go func() {
		_ = p.cmd.Wait() // returns after the startup timeout has sent SIGTERM
		signals <- syscall.SIGINT
		close(exited)
	}()
	require.True(t, p.wait(exited, time.Millisecond, signals, nil))
	require.True(t, p.interrupted.Load())
}
