//go:build unix

package procgroup

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
)

// A command can exit with 0 after a signal, so its status does not show that it was cut short. A
// witness does. It is a process that dies of any such signal, and has a process group of its own, so
// it gets one only if all processes of the service or container do.
type witness struct {
	cmd    *exec.Cmd
	input  io.Writer
	exited chan struct{}
}

// startWitness starts cmd with a pipe as its input, which ends when this process dies.
func startWitness(cmd *exec.Cmd) (*witness, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}

	w := &witness{cmd, input, make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the status is read from ProcessState
		close(w.exited)
	}()
	return w, nil
}

// wasSignaled waits for w to exit. SIGKILL does not count: a command cannot mistake it for success.
func (w *witness) wasSignaled() bool {
	<-w.exited
	status, _ := w.cmd.ProcessState.Sys().(syscall.WaitStatus)
	return status.Signaled() && status.Signal() != syscall.SIGKILL
}

// echoName is the argv[0] with which this executable copies its input to its output.
const echoName = "procgroup-witness"

func init() {
	if len(os.Args) == 1 && os.Args[0] == echoName {
		for b := make([]byte, 1); ; {
			if _, err := os.Stdin.Read(b); err != nil {
				os.Exit(0)
			}
			_, _ = os.Stdout.Write(b)
		}
	}
}

// echo is the witness on a system without a shell: a copy of this executable. It is slow to start, so
// all commands share one.
type echo struct {
	*witness
	output io.Reader
}

var shared struct {
	sync.Mutex
	echo *echo
}

// sharedEcho returns an echo that has not been signaled so far.
func sharedEcho() (*echo, error) {
	shared.Lock()
	defer shared.Unlock()
	if shared.echo != nil && shared.echo.answers() {
		return shared.echo, nil
	}

	// The link in /proc works after an upgrade, and gives a process name that "pkill jobd" misses.
	self, _ := exec.LookPath("/proc/self/exe")
	installed, _ := os.Executable()
	cmd := exec.Command(cmp.Or(self, installed, os.Args[0]))
	cmd.Args = []string{echoName}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout // there may be no /dev/null either
	w, err := startWitness(cmd)
	if err != nil {
		return nil, fmt.Errorf("start a copy of this program, for lack of %s: %w", shell, err)
	}
	shared.echo = &echo{w, output}
	return shared.echo, nil
}

// answers reports whether e is alive. Concurrent calls may take each other's byte, which is as good.
func (e *echo) answers() bool {
	b := []byte{0}
	_, _ = e.input.Write(b) // the read fails too
	_, err := e.output.Read(b)
	return err == nil
}

func (e *echo) watch() watch {
	return watch{e.exited, func() bool { return !e.answers() && e.wasSignaled() }}
}
