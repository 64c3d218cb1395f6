//go:build unix

package child

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Pipe is an inherited pipe, such as that of <(command). Like standard input, it is replayed to
// each program.
type Pipe struct {
	fd int
	in *input
}

// NewPipe takes over fd, the reading end of a pipe. From then on, nothing else may read from it.
func NewPipe(fd int) (*Pipe, error) {
	source, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return &Pipe{fd, newInput(blocking{os.NewFile(uintptr(source), "pipe")}, maxReplay)}, nil
}

// Content returns all the pipe's data, if it has ended and can still be replayed.
func (p *Pipe) Content() (data []byte, ok bool) { return p.in.content() }

// Rewind puts a new pipe at the descriptor, which gets the data from the start. Call stop when the
// program has exited.
func (p *Pipe) Rewind() (stop func(), err error) {
	cursor, err := p.in.feed()
	if err != nil {
		return nil, errors.New("cannot replay more than 64 MiB of a pipe: pass a file instead")
	}
	e, err := pipe()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(unix.Dup2(int(e.theirs.Fd()), p.fd), e.theirs.Close()); err != nil {
		return nil, errors.Join(err, e.ours.Close())
	}

	go func() {
		defer e.ours.Close()
		for b := cursor.next(); len(b) > 0; b = cursor.next() {
			if _, err := e.ours.Write(b); err != nil {
				return
			}
		}
	}()
	return func() {
		cursor.stop()
		_ = e.ours.Close()
	}, nil
}
