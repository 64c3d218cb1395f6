package membudget

import (
	"cmp"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// Block is the number of bytes that a transfer must move to count as making progress.
const Block = 64 << 10

// maxCredit is the most blocks by which a client that receives data can be ahead of the minimum speed.
const maxCredit = 6

// ErrStalled is the error of a transfer that was interrupted to free its share.
var ErrStalled = errors.New("the transfer stalled while other requests waited for memory")

// Read reads into buf until it has at least min(want, [Block]) bytes, or r fails. want must be
// between 1 and len(buf). If the transfer stalls, another goroutine calls interrupt, which must
// unblock r.
func (s *Share) Read(r io.Reader, buf []byte, want int, interrupt func()) (n int, err error) {
	err = s.watch(func() bool { return true }, interrupt, func() (err error) {
		for n < min(want, Block) && err == nil {
			var more int
			more, err = r.Read(buf[n:min(len(buf), Block)]) // the reader of an HTTP chunk blocks until it has filled its buffer
			n += more
		}
		return err
	})
	return n, err
}

// Writer wraps w to detect stalls. conn is the connection beneath w, or nil if that is unknown. If a
// write stalls, another goroutine calls interrupt, which must unblock w.
//
// While others wait for memory, a client is disconnected unless it transfers 64 KiB in 5 s, or in 2
// s at a node. Outside Linux, or with api.New in another program's server, it must be a few times
// faster. A slow client should request smaller pages, and read a whole reply before processing it.
func (s *Share) Writer(w io.Writer, conn net.Conn, interrupt func()) io.Writer {
	n := acknowledged(conn)
	return &writer{share: s, to: w, conn: conn, interrupt: interrupt, written: n, credited: n, due: time.Now()}
}

// writer judges a client by the bytes that have reached it. A blocked write proves little: the
// kernel can hold megabytes, and wakes the writer only when a third of them has left. The client's
// kernel also takes data in bursts, so the client gets the time to read each at the minimum speed.
type writer struct {
	share     *Share
	to        io.Writer
	conn      net.Conn
	interrupt func()

	// While a write is blocked, these belong to the timer of watch.
	written  int64     // stands in for the acknowledged bytes if the system does not report them
	credited int64     // the bytes that due accounts for
	due      time.Time // when a client at the minimum speed has read them
}

// Write implements io.Writer.
func (w *writer) Write(b []byte) (n int, err error) {
	if w.share.held == 0 {
		return w.to.Write(b)
	}
	for n < len(b) && err == nil {
		if w.lag() > 0 { // the client was waiting for data
			w.due = time.Now()
		}
		var more int
		err = w.share.watch(w.isSlow, w.interrupt, func() (err error) {
			more, err = w.to.Write(b[n:min(n+Block, len(b))])
			return err
		})
		n, w.written = n+more, w.written+int64(more)
	}
	return n, err
}

// isSlow allows some lag for round trips and retransmissions.
func (w *writer) isSlow() bool { return w.lag() > w.share.pool.stallTimeout/4 }

// lag credits the newly delivered bytes, and returns how far the client is behind the minimum speed.
func (w *writer) lag() time.Duration {
	patience, now := float64(w.share.pool.stallTimeout), time.Now()
	delivered := cmp.Or(acknowledged(w.conn), w.written)
	earned := patience * float64(delivered-w.credited) / Block
	lead := time.Duration(min(float64(w.due.Sub(now))+earned, maxCredit*patience))
	w.credited, w.due = delivered, now.Add(lead)
	return -lead
}

// watch runs one step of a transfer. Once the step has outlasted the pool's patience, it calls
// interrupt if isSlow is true and another share is waiting. It calls neither after it has returned.
func (s *Share) watch(isSlow func() bool, interrupt func(), step func() error) error {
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
		mu.stalled = isSlow() && s.pool.Waiting() > 0
		if mu.stalled {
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
	mu.done = true
	if mu.stalled {
		return ErrStalled
	}
	return err
}
