//go:build unix

// Package child runs programs, one at a time, on the standard streams of this process. If those are
// a terminal, each program gets its own pseudo-terminal, so that its first output can be detected
// and its standard error kept apart. Piped input is replayed to each program from the start. The
// package reports how a program ended, and leaves the interpretation to its caller.
//
// This package is part of the implementation of fleet, and exported only for compatibility.
package child

import (
	"errors"
	"io"
	"os"
	"strings"
	"syscall"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// Streams are standard input, output and error. One program uses them at a time.
type Streams struct {
	in, out, err *os.File
	// keys: input and output are both the user's terminal, and a program gets every key as it is pressed. Where only
	// one of them is, another program has the other end of the pipe, and the keys may be for that one.
	keys  bool
	start int64  // of in, when it is a file: where each program begins; else -1
	input *input // what is read of in; nil: programs read it themselves

	stdout string // the tail of the latest program's; a slice would make Streams incomparable
}

// NewStreams takes what are usually os.Stdin, os.Stdout and os.Stderr. Nobody else may read in from then on.
func NewStreams(in, out, err *os.File) *Streams {
	s := &Streams{in: in, out: out, err: err, start: -1}
	at, noFile := in.Seek(0, io.SeekCurrent)
	switch {
	case isTerminal(in) && inBackground(in):
		s.input = newInput(strings.NewReader(""), 0) // the keys are for others
	case isTerminal(in) && isTerminal(out):
		s.keys, s.input = true, newInput(blocking{in}, 0)
	case isTerminal(in):
	case noFile == nil:
		s.start = at
	default:
		s.input = newInput(blocking{in}, mostKept)
	}
	return s
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// inBackground says whether the terminal of this process is in the hands of another one now, such as the shell that
// has started this one with &.
func inBackground(tty *os.File) bool {
	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return err == nil && group != unix.Getpgrp() // an error: it is not ours
}

// ends are the two ends of what leads to a program or from it.
type ends struct{ ours, its *os.File }

func pipe() (e ends, err error) {
	e.its, e.ours, err = os.Pipe()
	return e, err
}

// output makes the ends for what a program writes to one of the streams.
func (s *Streams) output(to *os.File) (e ends, err error) {
	if !isTerminal(to) {
		e.ours, e.its, err = os.Pipe()
		return e, err
	}
	if e, err = openPTY(); err != nil {
		return e, err
	}
	if !s.keys { // the user's terminal still treats line ends, which must not be done twice
		_, err = term.MakeRaw(int(e.its.Fd()))
	}
	return e, errors.Join(err, resize(e.ours, to))
}

// openPTY makes a pseudo-terminal, of which ours has deadlines where the system allows that.
func openPTY() (e ends, err error) {
	ours, its, err := pty.Open()
	if err != nil {
		return e, err
	}
	defer ours.Close() // there is another one
	fd, err := unix.FcntlInt(ours.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err == nil {
		err = unix.SetNonblock(fd, true)
	}
	return ends{os.NewFile(uintptr(fd), ours.Name()), its}, err
}

// resize makes a pseudo-terminal as large as another terminal. It leaves alone whether reads block, which File.Fd does
// not.
func resize(f, as *os.File) error {
	size, err := unix.IoctlGetWinsize(int(as.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return err
	}
	return control(f, func(fd int) error { return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, size) })
}

// control calls do with the descriptor of f.
func control(f *os.File, do func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closed := conn.Control(func(fd uintptr) { err = do(int(fd)) })
	return errors.Join(closed, err)
}

// connect gives p its streams.
func (s *Streams) connect(p *program) (l *link, err error) {
	l = &link{s: s, p: p}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.close())
		}
	}()
	if l.stdout, err = s.output(s.out); err != nil {
		return l, err
	}
	if l.stderr, err = s.output(s.err); err != nil {
		return l, err
	}
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = s.in, l.stdout.its, l.stderr.its
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: s.keys}
	dieWithParent(p.cmd.SysProcAttr)
	switch {
	case s.keys:
		l.stdin = ends{ours: l.stdout.ours}
		p.cmd.Stdin = l.stdout.its
	case s.input != nil:
		if l.stdin, err = pipe(); err != nil {
			return l, err
		}
		p.cmd.Stdin = l.stdin.its
	case s.start >= 0:
		_, err = s.in.Seek(s.start, io.SeekStart)
	}
	if s.input != nil {
		l.fed, err = s.input.feed()
	}
	return l, err
}
