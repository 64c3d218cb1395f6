//go:build unix

package child

import (
	"errors"
	"io"
	"sync"
	"syscall"
)

// mostKept is how much of what came in through a pipe is kept for the next program, in bytes.
const mostKept = 64 << 20

// ErrInputGone says that a program cannot have standard input from its beginning any more.
var ErrInputGone = errors.New("cannot replay more than 64 MiB of piped input: redirect standard input from a file")

// input reads standard input for one program after the other, since a read that has begun cannot be taken back when
// its program has ended. Each gets all of it from the beginning, or, when nothing is kept, what no other has had.
type input struct {
	from  io.Reader
	keep  int
	begin sync.Once

	mu      sync.Mutex
	changed *sync.Cond
	buf     []byte // what was read and not dropped
	dropped int64  // bytes before buf
	err     error  // that ended it
}

func newInput(from io.Reader, keep int) *input {
	in := &input{from: from, keep: keep}
	in.changed = sync.NewCond(&in.mu)
	return in
}

// room is how much may wait to be taken.
const room = 64 << 10

func (in *input) read() {
	chunk := make([]byte, 32<<10)
	for {
		n, err := in.from.Read(chunk)
		in.mu.Lock()
		for len(in.buf) > in.keep+room {
			in.changed.Wait()
		}
		in.buf = append(in.buf, chunk[:n]...)
		in.err = err
		in.changed.Broadcast()
		in.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// feeding is what one program gets.
type feeding struct {
	in   *input
	at   int64 // how much it has had
	over bool  // it has ended
	err  error // the read error that next passed on as the end of the input
}

// feed begins to read for another program.
func (in *input) feed() (*feeding, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.keep > 0 && in.dropped > 0 {
		return nil, ErrInputGone
	}
	in.begin.Do(func() { go in.read() })
	return &feeding{in: in, at: in.dropped}, nil
}

// next returns what is to be written next; nothing when there will be no more. It blocks until then, or until stop.
func (f *feeding) next() []byte {
	in := f.in
	in.mu.Lock()
	defer in.mu.Unlock()
	for !f.over && f.at == in.dropped+int64(len(in.buf)) && in.err == nil {
		in.changed.Wait()
	}
	if f.over {
		return nil
	}
	chunk := in.buf[f.at-in.dropped:]
	chunk = chunk[:min(len(chunk), room)]
	// An input that is not open for reading, as nohup may leave it, is empty rather than broken.
	if len(chunk) == 0 && in.err != io.EOF && !errors.Is(in.err, syscall.EBADF) {
		f.err = in.err
	}
	f.at += int64(len(chunk))
	if drop := min(int(f.at-in.dropped), len(in.buf)-in.keep); drop > 0 {
		in.buf = in.buf[drop:] // chunk is not written over: what is appended comes behind it
		in.dropped += int64(drop)
		in.changed.Broadcast()
	}
	return chunk
}

// stop ends next.
func (f *feeding) stop() {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	f.over = true
	f.in.changed.Broadcast()
}
