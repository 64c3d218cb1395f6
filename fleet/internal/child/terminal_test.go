//go:build unix

package child

import (
	"bytes"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// screen is a pseudo-terminal on which a test acts as the user.
type screen struct {
	t    *testing.T
	user *os.File
	tty  *os.File // the end that serves as this process's terminal
	seen bytes.Buffer
}

func newScreen(t *testing.T) *screen {
	e, err := openPTY()
	require.NoError(t, err)
	t.Cleanup(func() { _ = e.theirs.Close(); _ = e.ours.Close() })
	s := &screen{t: t, user: e.ours, tty: e.theirs}
	s.size(20, 70)
	return s
}

func (s *screen) size(rows, columns uint16) {
	s.t.Helper()
	require.NoError(s.t, unix.IoctlSetWinsize(int(s.tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: columns}))
}

// await reads until text is on the screen.
func (s *screen) await(text string) {
	s.t.Helper()
	b := make([]byte, 1024)
	for !strings.Contains(s.seen.String(), text) {
		require.NoError(s.t, s.user.SetReadDeadline(time.Now().Add(time.Minute)))
		n, err := s.user.Read(b)
		require.NoError(s.t, err, "%q is not in %q", text, s.seen.String())
		s.seen.Write(b[:n])
	}
}

func (s *screen) press(keys string) {
	s.t.Helper()
	_, err := s.user.WriteString(keys)
	require.NoError(s.t, err)
}

// runAsync runs a shell script on s in a new goroutine, and returns a channel for the result.
func runAsync(s *Streams, script string, signals chan os.Signal) <-chan Result {
	done := make(chan Result, 1)
	go func() {
		res, err := s.Run(exec.Command("sh", "-c", script), 0, signals)
		if err != nil {
			res.Signal = err.Error()
			_, _ = s.out.WriteString(res.Signal) // puts the error on the screen, which a failing test prints
		}
		done <- res
	}()
	return done
}

func TestTerminalIsPassedThroughToProgram(t *testing.T) {
	s := newScreen(t)
	streams := NewStreams(s.tty, s.tty, s.tty)
	before, err := term.GetState(int(s.tty.Fd()))
	require.NoError(t, err)
	signals := make(chan os.Signal)

	done := runAsync(streams, `test -t 0 && test -t 1 && test -t 2 && stty size && echo why >&2; read line </dev/tty; echo "got $line"; read wait; stty size`, signals)
	s.await("20 70\r\n")
	s.await("why\r\n")
	s.press("hello\r")
	s.await("got hello\r\n")
	s.size(30, 90)
	signals <- syscall.SIGWINCH
	signals <- syscall.SIGWINCH // the channel accepts this repeat only after the first resize is done
	s.press("\r")
	s.await("30 90\r\n")
	require.Equal(t, Result{Stderr: []byte("why\r\n")}, <-done)

	// Ctrl-C interrupts the program, unless the program has put the terminal in raw mode.
	done = runAsync(streams, `trap 'exit 6' INT; echo ready; while :; do sleep 0.1; done`, signals)
	s.await("ready")
	s.press("\x03")
	require.Equal(t, Result{Code: 6, Interrupted: true}, <-done)
	done = runAsync(streams, `stty raw -echo; echo full screen; head -c 1 >/dev/null; exit 7`, signals)
	s.await("full screen")
	s.press("\x03")
	require.Equal(t, Result{Code: 7}, <-done)

	// Run returns even if a background process of the program keeps the terminal open.
	done = runAsync(streams, `trap '' HUP; sleep 100 & echo "left $! there"`, signals)
	s.await(" there")
	require.Equal(t, Result{}, <-done)
	_, left, _ := strings.Cut(s.seen.String(), "left ")
	pid, err := strconv.Atoi(strings.TrimSuffix(strings.TrimSpace(left), " there"))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL), "it goes on")

	after, err := term.GetState(int(s.tty.Fd()))
	require.NoError(t, err)
	require.Equal(t, before, after)
	require.NoError(t, s.user.Close()) // stops the goroutine that reads keyboard input
}

func TestTerminalOutputWorksWithNullStdin(t *testing.T) {
	s := newScreen(t)
	null, err := os.Open(os.DevNull)
	require.NoError(t, err)
	defer null.Close()
	done := runAsync(NewStreams(null, s.tty, s.tty), `test -t 1 && test -t 2 && printf 'a\nb\n'`, nil)
	s.await("a\r\nb\r\n")
	require.Equal(t, Result{}, <-done)
}
