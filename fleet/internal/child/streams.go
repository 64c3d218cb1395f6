//go:build unix

// Package child runs programs, one at a time, on the standard streams of this process. If those are
// a terminal, each program gets its own pseudo-terminal, so that its first output can be detected
// and its standard error kept apart. Piped input is replayed to each program from the start. The
// package reports how a program ended, and leaves the interpretation to its caller.
package child

import (
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// Streams are standard input, output and error. One program uses them at a time.
type Streams struct {
	in, out, err *os.File
	// interactive is set if input and output are both the user's terminal. The program then gets each key
	// as it is pressed. If only one of them is a terminal, fleet is part of a pipeline, and the
	// keys may be meant for another command.
	interactive bool
	start       int64  // offset at which each program starts reading, if standard input is seekable; otherwise -1
	input       *input // shared reader of standard input; nil if programs read it directly
	copies      []int  // further inherited descriptors of a pipe on standard input, as after 3<&0

	stdout []byte // the last 4,096 bytes of the latest program's standard output
	held   *Held  // for the next program; see Hold
}

// NewStreams returns Streams for the given files, usually os.Stdin, os.Stdout and os.Stderr. From
// then on, nothing else may read from in.
func NewStreams(in, out, err *os.File) *Streams {
	s := &Streams{in: in, out: out, err: err, start: -1}
	at, noFile := in.Seek(0, io.SeekCurrent)
	switch {
	case isTerminal(in) && inBackground(in):
		// This is a background job, which must not read the keyboard, so programs get empty input.
		s.input = newInput(strings.NewReader(""), 0)
	case isTerminal(in) && isTerminal(out):
		s.interactive, s.input = true, newInput(blocking{in}, 0)
	case isTerminal(in):
	case noFile == nil:
		s.start = at
	default:
		s.input = newInput(blocking{in}, maxReplay)
		s.copies = copiesOf(in)
	}
	return s
}

// copiesOf returns the descriptors above the standard ones that a program inherits, and that read from the same pipe.
func copiesOf(pipe *os.File) (fds []int) {
	var want unix.Stat_t
	if control(pipe, func(fd int) error { return unix.Fstat(fd, &want) }) != nil || want.Mode&unix.S_IFMT != unix.S_IFIFO {
		return nil
	}

	open, _ := os.ReadDir("/dev/fd")
	for _, entry := range open {
		fd, _ := strconv.Atoi(entry.Name())
		flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		mode, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		isRead := fd > unix.Stderr && flags&unix.FD_CLOEXEC == 0 && mode&unix.O_ACCMODE == unix.O_RDONLY

		var stat unix.Stat_t
		if isRead && unix.Fstat(fd, &stat) == nil && stat.Dev == want.Dev && stat.Ino == want.Ino {
			fds = append(fds, fd)
		}
	}
	return fds
}

// Stdin returns all of standard input, if it has ended and can still be replayed.
func (s *Streams) Stdin() (data []byte, ok bool) {
	switch {
	case s.input != nil:
		return s.input.content()
	case s.start < 0:
		return nil, false
	}
	data, err := io.ReadAll(io.NewSectionReader(s.in, s.start, maxReplay))
	return data, err == nil && len(data) < maxReplay
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// inBackground reports whether another process group is in the foreground of tty, as when a shell
// has started this process with &.
func inBackground(tty *os.File) bool {
	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return err == nil && group != unix.Getpgrp() // an error means that tty is not our controlling terminal
}

// ends holds both ends of a pipe or pseudo-terminal: this process's and the program's.
type ends struct{ ours, theirs *os.File }

func pipe() (e ends, err error) {
	e.theirs, e.ours, err = os.Pipe()
	return e, err
}

// output creates the channel that carries a program's output to the given file: a pseudo-terminal
// if that file is a terminal, and otherwise a pipe.
func (s *Streams) output(to *os.File) (e ends, err error) {
	if !isTerminal(to) {
		e.ours, e.theirs, err = os.Pipe()
		return e, err
	}
	if e, err = openPTY(); err != nil {
		return e, err
	}
	// Outside interactive mode, the user's terminal is not in raw mode and already turns LF into
	// CRLF, so stop the pseudo-terminal from doing so too.
	if !s.interactive {
		_, err = term.MakeRaw(int(e.theirs.Fd()))
	}
	return e, errors.Join(err, resize(e.ours, to))
}

// openPTY opens a pseudo-terminal. Our end is non-blocking, so that it supports deadlines where the
// system allows it.
func openPTY() (e ends, err error) {
	ours, its, err := pty.Open()
	if err != nil {
		return e, err
	}
	defer ours.Close() // the returned file is a duplicate, so the original can be closed
	fd, err := unix.FcntlInt(ours.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err == nil {
		err = unix.SetNonblock(fd, true)
	}
	return ends{os.NewFile(uintptr(fd), ours.Name()), its}, err
}

// resize sets the pseudo-terminal f to the size of the terminal in the second argument. It avoids
// f.Fd, which would switch f to blocking mode.
func resize(f, as *os.File) error {
	size, err := unix.IoctlGetWinsize(int(as.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return err
	}
	return control(f, func(fd int) error { return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, size) })
}

// control calls the given function with the descriptor of f.
func control(f *os.File, do func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closed := conn.Control(func(fd uintptr) { err = do(int(fd)) })
	return errors.Join(closed, err)
}

// connect creates the pipes or pseudo-terminals for p's standard streams, and attaches them to
// p.cmd.
func (s *Streams) connect(p *program) (l *link, err error) {
	l, s.held = &link{s: s, p: p, held: s.held}, nil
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
	p.cmd.Stdin = s.in
	p.cmd.Stdout = l.stdout.theirs
	p.cmd.Stderr = l.stderr.theirs
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: s.interactive}
	dieWithParent(p.cmd.SysProcAttr)
	switch {
	case s.interactive:
		l.stdin = ends{ours: l.stdout.ours}
		p.cmd.Stdin = l.stdout.theirs
	case s.input != nil:
		if l.stdin, err = pipe(); err != nil {
			return l, err
		}
		p.cmd.Stdin = l.stdin.theirs
		for _, fd := range s.copies {
			if err := unix.Dup2(int(l.stdin.theirs.Fd()), fd); err != nil {
				return l, err
			}
		}
	case s.start >= 0:
		_, err = s.in.Seek(s.start, io.SeekStart)
	}
	if s.input != nil {
		l.cursor, err = s.input.feed()
	}
	return l, err
}
