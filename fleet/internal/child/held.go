//go:build unix

package child

import (
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const maxHeld = 64 << 10

// Held is the standard output of a program that may fail. Its start is kept back, so that it can be
// dropped. A nil Held holds nothing.
type Held struct {
	out   *os.File
	limit time.Duration
	mu    struct {
		sync.Mutex
		data    []byte
		timer   *time.Timer
		written int64 // once it is positive, nothing is held any more
		err     error
	}
}

// Hold keeps back the standard output of the next program, up to 64 KiB and for up to limit.
// After that program, call Release or Drop.
func (s *Streams) Hold(limit time.Duration) *Held {
	s.held = &Held{out: s.out, limit: limit}
	return s.held
}

func (h *Held) write(b []byte) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.timer == nil {
		h.mu.timer = time.AfterFunc(h.limit, func() { _ = h.Release() }) // the next call returns the error again
	}
	h.mu.data = append(h.mu.data, b...)
	if h.mu.written > 0 || len(h.mu.data) > maxHeld {
		h.releaseLocked()
	}
	return h.mu.err
}

// Release writes what is held. It returns an error if any output was lost.
func (h *Held) Release() error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.releaseLocked()
	return lost("write the tool's standard output", h.mu.err)
}

func (h *Held) releaseLocked() {
	if len(h.mu.data) > 0 && h.mu.err == nil {
		h.mu.written += int64(len(h.mu.data))
		_, h.mu.err = blocking{h.out}.Write(h.mu.data)
	}
	h.mu.data = h.mu.data[:0]
}

// Drop takes back all of the program's output, and returns its size. ok is false if it is too late
// for that.
func (h *Held) Drop() (size int64, ok bool) {
	if h == nil {
		return 0, true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	size = h.mu.written + int64(len(h.mu.data))
	h.mu.data = nil
	return size, h.mu.written == 0 || h.mu.err == nil && empty(h.out, h.mu.written)
}

// empty truncates f if it is a file, opened with > and not >>, that holds just the given number of
// bytes. Any other file may have other writers.
func empty(f *os.File, size int64) bool {
	flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if err != nil || flags&unix.O_APPEND != 0 {
		return false
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() != size || f.Truncate(0) != nil {
		return false
	}
	_, err = f.Seek(0, io.SeekStart)
	return err == nil
}
