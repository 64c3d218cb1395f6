//go:build unix

package procgroup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// script returns the arguments to run source in a shell, with a FIFO open on descriptor 3. expect
// waits until the given text is read from the FIFO. expect("") waits until all of the script's
// processes have exited.
func script(t *testing.T, source string) (args []string, expect func(string)) {
	path := filepath.Join(t.TempDir(), "fifo")
	require.NoError(t, unix.Mkfifo(path, 0o600))
	fifo, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = unix.Close(fifo) })
	return []string{"sh", "-c", `exec 3>"$0"; ` + source, path}, func(want string) {
		require.Eventually(t, func() bool {
			buf := make([]byte, 100)
			n, err := unix.Read(fifo, buf)
			return err == nil && string(buf[:n]) == want
		}, time.Minute, 5*time.Millisecond, "want %q", want)
	}
}

const childIgnoresSIGTERM = `trap "exit 0" TERM; (trap "" TERM; printf up >&3; exec sleep 100) & wait`

func TestRunReturnsTheExitStatusAndTheEndOfTheOutput(t *testing.T) {
	output, err := Command{
		Args: []string{"sh", "-c", "cat; printf end >&2; exit 3"}, Stdin: []byte(strings.Repeat("x", 1<<20)), MaxOutput: 5,
	}.Run(t.Context())
	require.EqualError(t, err, "exit status 3")
	require.Equal(t, "xxend", string(output))

	_, err = Command{Args: []string{filepath.Join(t.TempDir(), "missing")}}.Run(t.Context())
	require.ErrorIs(t, err, os.ErrNotExist)
}

// stopWhenUp runs c and cancels its context once the script has written "up". The channel receives
// the error from Run.
func stopWhenUp(t *testing.T, c Command, expect func(string)) <-chan error {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() {
		_, err := c.Run(ctx)
		result <- err
	}()
	expect("up")
	return result
}

func TestAChildThatIgnoresSIGTERMIsKilled(t *testing.T) {
	closed := make(chan struct{})
	close(closed)
	for _, c := range []Command{{Grace: 50 * time.Millisecond}, {Grace: time.Hour, Kill: closed}} {
		args, expect := script(t, childIgnoresSIGTERM)
		c.Args = args
		result := stopWhenUp(t, c, expect)
		expect("")
		require.ErrorIs(t, <-result, context.Canceled, "a stopped command has not succeeded")
	}
}

func TestAChildKeepsItsGracePeriodAfterTheLeaderHasExited(t *testing.T) {
	args, expect := script(t, `(trap "" TERM; printf up >&3; while kill -0 $$; do sleep 0.05; done; sleep 0.1; printf clean >&3) & wait`)
	kill := make(chan struct{})
	result := stopWhenUp(t, Command{Args: args, Grace: time.Hour, Kill: kill}, expect)
	expect("clean")
	close(kill) // if init does not reap orphans, the process group never becomes empty
	require.ErrorIs(t, <-result, context.Canceled)
}

func TestTheWatchdogKillsAChildThatIgnoresSIGTERM(t *testing.T) {
	args, expect := script(t, childIgnoresSIGTERM)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Start())
	defer func() { _ = cmd.Wait() }()
	expect("up")
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript, "watchdog", "1")
	watchdog.Stdin = strings.NewReader(fmt.Sprintln(cmd.Process.Pid))
	require.NoError(t, watchdog.Run())
	expect("")
}
