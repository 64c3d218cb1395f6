//go:build unix

package child

import (
	"errors"
	"io"
	"sync"
	"syscall"
)

// maxReplay is the maximum number of bytes of piped input that are kept for replay to the next
// program.
const maxReplay = 64 << 20

// ErrInputGone means that standard input is too long to be replayed from the start to another
// program.
var ErrInputGone = errors.New("cannot replay more than 64 MiB of piped input: redirect standard input from a file")

// input reads standard input on behalf of successive programs. They share one reader goroutine,
// because a pending read cannot be canceled when a program exits. The keep field is the number of
// bytes to retain for replay. If it is positive, each program gets the input from the start.
// Otherwise a program gets only the bytes that no earlier program received.
type input struct {
	from  io.Reader
	keep  int
	begin sync.Once

	mu      sync.Mutex
	changed *sync.Cond
	buf     []byte // input that has been read and not yet dropped
	dropped int64  // number of bytes dropped from the front of buf
	err     error  // read error that ended the input, usually io.EOF
}

func newInput(from io.Reader, keep int) *input {
	in := &input{from: from, keep: keep}
	in.changed = sync.NewCond(&in.mu)
	return in
}

// readAhead is the number of bytes of standard input that may be buffered beyond those kept for
// replay.
const readAhead = 64 << 10

// maxGrown is the size up to which the buffer grows step by step. Each step leaves a copy as garbage,
// so a longer input gets the whole replay buffer at once. Its unused pages take no memory.
const maxGrown = 1 << 20

// keepLocked returns the number of bytes to retain, which is 0 once replay has become impossible.
func (in *input) keepLocked() int {
	if in.dropped > 0 {
		return 0
	}
	return in.keep
}

func (in *input) read() {
	chunk := make([]byte, 32<<10)
	for {
		n, err := in.from.Read(chunk)
		in.mu.Lock()
		for len(in.buf) > in.keepLocked()+readAhead {
			in.changed.Wait()
		}
		if need := len(in.buf) + n; need > max(cap(in.buf), maxGrown) {
			in.buf = append(make([]byte, 0, in.keep+readAhead+len(chunk)), in.buf...)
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

// content returns the whole input, if it has ended and none of it has been dropped.
func (in *input) content() (data []byte, ok bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.buf, in.err == io.EOF && in.dropped == 0
}

// inputCursor tracks how much of this process's standard input one child program has been given.
type inputCursor struct {
	in      *input
	at      int64 // input offset of the next byte to give to the program
	stopped bool  // set by the stop method; the program gets no more input
	err     error // error from reading standard input, which the program saw as a plain EOF
}

// feed returns a cursor from which a new child program gets standard input, and starts the reader
// goroutine on first use. It returns ErrInputGone if the program must get the input from the start,
// but the first bytes are no longer buffered.
func (in *input) feed() (*inputCursor, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.keep > 0 && in.dropped > 0 {
		return nil, ErrInputGone
	}
	in.begin.Do(func() { go in.read() })
	return &inputCursor{in: in, at: in.dropped}, nil
}

// next returns the next chunk to write to the program, blocking until one is available. It returns
// an empty chunk at the end of the input, or once the cursor has been stopped.
func (f *inputCursor) next() []byte {
	in := f.in
	in.mu.Lock()
	defer in.mu.Unlock()
	for !f.stopped && f.at == in.dropped+int64(len(in.buf)) && in.err == nil {
		in.changed.Wait()
	}
	if f.stopped {
		return nil
	}
	chunk := in.buf[f.at-in.dropped:]
	chunk = chunk[:min(len(chunk), readAhead)]
	// Record a read error, except EBADF: nohup may leave standard input not open for reading, and
	// that counts as empty input.
	if len(chunk) == 0 && in.err != io.EOF && !errors.Is(in.err, syscall.EBADF) {
		f.err = in.err
	}
	f.at += int64(len(chunk))
	if drop := int(f.at - in.dropped); len(in.buf) > in.keepLocked() {
		in.buf = in.buf[drop:] // the dropped bytes are never overwritten, so chunk stays valid
		in.dropped += int64(drop)
		in.changed.Broadcast()
	}
	return chunk
}

// stop makes pending and later calls of the next method return nil.
func (f *inputCursor) stop() {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	f.stopped = true
	f.in.changed.Broadcast()
}
