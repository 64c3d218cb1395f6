package membudget

import (
	"errors"
	"io"
	"sync"
	"time"
)

// Block is the number of bytes that a transfer must move to count as making progress.
const Block = 64 << 10

// ErrStalled is the error of a transfer that was interrupted to free its share.
var ErrStalled = errors.New("the transfer stalled while other requests waited for memory")

// Read reads into buf until it has at least min(want, [Block]) bytes, or r fails. want must be
// between 1 and len(buf). If the transfer stalls, another goroutine calls interrupt, which must
// unblock r.
func (s *Share) Read(r io.Reader, buf []byte, want int, interrupt func()) (n int, err error) {
	err = s.watch(interrupt, func() (err error) {
		for n < min(want, Block) && err == nil {
			var more int
			more, err = r.Read(buf[n:])
			n += more
		}
		return err
	})
	return n, err
}

// Writer wraps w to detect stalls. If a write stalls, another goroutine calls interrupt, which must
// unblock w.
func (s *Share) Writer(w io.Writer, interrupt func()) io.Writer { return writer{s, w, interrupt} }

type writer struct {
	share     *Share
	to        io.Writer
	interrupt func()
}

// Write implements io.Writer.
func (w writer) Write(b []byte) (n int, err error) {
	if w.share.held == 0 {
		return w.to.Write(b)
	}
	for n < len(b) && err == nil {
		err = w.share.watch(w.interrupt, func() error {
			more, err := w.to.Write(b[n:min(n+Block, len(b))])
			n += more
			return err
		})
	}
	return n, err
}

// watch runs one step of a transfer, and calls interrupt if the step stalls while another share is
// waiting. It never calls interrupt after it has returned.
func (s *Share) watch(interrupt func(), step func() error) error {
	if s.held == 0 {
		return step()
	}
	var mu struct {
		sync.Mutex
		timer         *time.Timer
		done, stalled bool
	}
	mu.Lock()
	mu.timer = time.AfterFunc(s.pool.stallTimeout, func() {
		mu.Lock()
		defer mu.Unlock()
		if mu.done {
			return
		}
		if mu.stalled = s.pool.hasWaiters(); mu.stalled {
			interrupt()
		} else {
			mu.timer.Reset(s.pool.stallTimeout / 10)
		}
	})
	mu.Unlock()
	err := step()
	mu.Lock()
	defer mu.Unlock()
	mu.timer.Stop()
	if mu.done = true; mu.stalled {
		return ErrStalled
	}
	return err
}
