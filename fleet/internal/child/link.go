//go:build unix

package child

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// link copies data between this process's standard streams and one program.
type link struct {
	s    *Streams
	p    *program
	held *Held // nil if standard output is written at once
	// The pipe or pseudo-terminal of each stream; files that are not in use are nil. In interactive
	// mode, stdin and stdout share one pseudo-terminal.
	stdin, stdout, stderr ends
	cursor                *inputCursor // supplies the program's stdin; nil if the program inherits ours
	savedTerminal         *term.State
	wg                    sync.WaitGroup

	// Only the goroutine that copies a stream (stdout or stderr) may use that stream's fields
	// below, until the copying goroutines have exited.
	stdoutTail, stderrTail tail
	stdoutErr, stderrErr   error // the first error in forwarding each stream
}

// start starts the program and the goroutines that copy its streams.
func (l *link) start() (err error) {
	if l.s.interactive {
		if l.savedTerminal, err = term.MakeRaw(int(l.s.in.Fd())); err != nil {
			return errors.Join(err, l.close())
		}
	}
	if err := l.p.cmd.Start(); err != nil {
		return errors.Join(err, l.close())
	}
	l.p.guard.watch(l.p.cmd.Process.Pid)
	for _, e := range []*ends{&l.stdin, &l.stdout, &l.stderr} {
		if e.theirs != nil {
			_ = e.theirs.Close() // the child process has inherited its own copy of this descriptor
			e.theirs = nil
		}
	}
	l.wg.Go(func() { l.drain(l.stdout.ours, l.writeStdout) })
	l.wg.Go(func() { l.drain(l.stderr.ours, l.writeStderr) })
	if l.cursor != nil {
		l.wg.Go(l.feed)
	}
	return nil
}

// end copies the remaining output of a program that has exited, and closes its pipes and
// pseudo-terminals. It returns an error if any input or output was lost.
func (l *link) end() error {
	if l.cursor != nil {
		l.cursor.stop()
		_ = l.stdin.ours.SetWriteDeadline(time.Now()) // unblock a write that the program will never read
	}
	_ = l.stdout.ours.SetReadDeadline(time.Now().Add(drainTimeout))
	_ = l.stderr.ours.SetReadDeadline(time.Now().Add(drainTimeout))
	l.wg.Wait()
	err := errors.Join(lost("write the tool's standard output", l.stdoutErr), lost("write the tool's standard error", l.stderrErr))
	if l.cursor != nil && !l.s.interactive {
		err = errors.Join(err, lost("read the tool's standard input", l.cursor.err))
	}
	return errors.Join(err, l.close())
}

// lost returns an error that describes a failure to copy a stream, or nil if err is nil.
func lost(action string, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*os.PathError](err); ok {
		err = e.Err // omit the path, which is only a generic name such as /dev/stdout
	}
	return fmt.Errorf("cannot %s: %w", action, err)
}

// close closes all open pipes and pseudo-terminals, and restores the mode of the user's terminal.
func (l *link) close() (err error) {
	for _, f := range []*os.File{l.stdin.theirs, l.stdout.theirs, l.stderr.theirs, l.stdin.ours, l.stdout.ours, l.stderr.ours} {
		if f != nil {
			// Ignore errors: no data is pending, and a terminal shared by stdin and stdout is
			// closed twice.
			_ = f.Close()
		}
	}
	if l.savedTerminal != nil {
		return term.Restore(int(l.s.in.Fd()), l.savedTerminal)
	}
	return nil
}

const (
	// drainTimeout is how long to wait for more output after the program has exited. EOF may never arrive,
	// because another process can still hold the stream open.
	drainTimeout = 100 * time.Millisecond
	// maxAfterExit is the maximum number of bytes read from a stream after the program has exited. It
	// exceeds a pipe's capacity, so any further output comes from another process.
	maxAfterExit = 1 << 20
)

// drain passes everything that it reads to the write callback. It returns at EOF, or once the
// program has exited and its remaining output is read.
func (l *link) drain(from *os.File, write func([]byte)) {
	buf := make([]byte, 32<<10)
	for left := 0; left < maxAfterExit; {
		if l.p.ended.Load() {
			_ = from.SetReadDeadline(time.Now().Add(drainTimeout))
		}
		n, err := from.Read(buf)
		// On a busy machine the deadline can pass before Read runs, so check for waiting data.
		if errors.Is(err, os.ErrDeadlineExceeded) {
			n, err = readNow(from, buf)
		}
		if n > 0 {
			l.p.outputState.CompareAndSwap(noOutput, sawOutput)
			write(buf[:n])
		}
		if err != nil {
			return
		}
		if l.p.ended.Load() {
			left += n
		}
	}
}

// writeStdout forwards the program's standard output. After a failure it closes the stream, so that
// the program's next write fails too, as it would without fleet.
func (l *link) writeStdout(b []byte) {
	l.stdoutTail.add(b)
	if l.p.outputState.Load() != sawOutput {
		return
	}
	if l.held != nil {
		l.stdoutErr = l.held.write(b)
	} else {
		_, l.stdoutErr = blocking{l.s.out}.Write(b)
	}
	if l.stdoutErr != nil {
		_ = l.stdout.ours.Close()
	}
}

// writeStderr forwards the program's standard error. After a failure it discards the rest, so that
// a lost diagnostic does not abort the program's work.
func (l *link) writeStderr(b []byte) {
	l.stderrTail.add(b)
	if l.stderrErr == nil {
		_, l.stderrErr = blocking{l.s.err}.Write(b)
	}
}

// readNow reads the bytes that are available, ignoring f's deadline.
func readNow(f *os.File, buf []byte) (n int, err error) {
	err = control(f, func(fd int) (err error) { n, err = unix.Read(fd, buf); return err })
	return max(n, 0), err
}

// ctrlC matches that key as a terminal sends it: plainly, or in the encoding of kitty or xterm that
// a full-screen program may have asked for.
var ctrlC = regexp.MustCompile(`\x03|\x1b\[(99;5(:1)?u|27;5;99~)`)

// mayHaveReadCtrlC reports whether the program got that key, or reads the terminal itself, where
// this process cannot see the keys.
func (l *link) mayHaveReadCtrlC() bool {
	readsTerminal := l.cursor == nil && isTerminal(l.s.in)
	return readsTerminal || l.p.gotCtrlC.Load()
}

// feed copies input to the program until the input ends or the program exits.
func (l *link) feed() {
	for {
		b := l.cursor.next()
		if len(b) == 0 {
			break
		}
		if l.s.interactive && l.interrupts(b) {
			l.p.interrupted.Store(true)
		}
		if l.s.interactive && ctrlC.Match(b) {
			l.p.gotCtrlC.Store(true)
		}
		if _, err := l.stdin.ours.Write(b); err != nil {
			break // the program has closed its stdin or exited
		}
	}
	if !l.s.interactive {
		_ = l.stdin.ours.Close() // the program sees EOF
	}
}

// interrupts reports whether keys contains a character that the pseudo-terminal turns into SIGINT
// or SIGQUIT. It returns false if the program has disabled terminal signals.
func (l *link) interrupts(keys []byte) (yes bool) {
	_ = control(l.stdin.ours, func(fd int) error { // fails if the program has exited
		t, err := unix.IoctlGetTermios(fd, getTermios)
		yes = err == nil && t.Lflag&unix.ISIG != 0 && bytes.ContainsAny(keys, string([]byte{t.Cc[unix.VINTR], t.Cc[unix.VQUIT]}))
		return err
	})
	return yes
}

// resize sets the pseudo-terminals to the current size of the user's terminal.
func (l *link) resize() {
	for _, e := range []ends{l.stdout, l.stderr} {
		_ = resize(e.ours, l.s.out) // the error is ignored: the stream may be a pipe, which has no size
	}
}

// tail is the last 4,096 bytes of a stream.
type tail []byte

func (t *tail) add(b []byte) {
	*t = append(*t, b[max(0, len(b)-TailSize):]...)
	if len(*t) > TailSize {
		*t = append((*t)[:0], (*t)[len(*t)-TailSize:]...)
	}
}
