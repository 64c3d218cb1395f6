package relay

import (
	"io"
	"testing"
	"time"
)

// WithLatency starts a relay to target that adds rtt to each round trip, and returns its address.
// The relay runs until the test ends. If rtt is 0, it returns target.
func WithLatency(tb testing.TB, target string, rtt time.Duration) string {
	if rtt == 0 {
		return target
	}
	return Start(tb, target, Options{Direct: true, OnLink: func(l *Link) {
		t, err := newTimer()
		if err != nil {
			tb.Error(err)
			l.Cut()
			return
		}
		d := &delayLine{delay: rtt, timer: t, held: make(chan chunk, maxChunks), free: make(chan []byte, maxChunks+2)}
		l.replies.in, l.replies.out = d, d
	}}).Addr()
}

// maxChunks is the capacity of a delayLine, in chunks. When it is full, the server sees
// backpressure.
const maxChunks = 1024

// delayLine buffers one direction of a link, and delivers each write after a fixed delay.
// Benchmarks use it instead of memnet.Lane.Delay, which is less precise and copies more.
type delayLine struct {
	delay time.Duration
	timer *timer
	held  chan chunk
	free  chan []byte // buffers of delivered chunks, kept for reuse
}

type chunk struct {
	data []byte
	due  time.Time
}

func (d *delayLine) Write(p []byte) (int, error) {
	var data []byte
	if len(d.free) > 0 {
		data = <-d.free
	}
	d.held <- chunk{append(data, p...), time.Now().Add(d.delay)}
	return len(p), nil
}

// ReadFrom makes io.Copy use large reads, which need fewer chunks and system calls.
func (d *delayLine) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{d}, struct{ io.Reader }{r}, make([]byte, 256<<10))
}

func (d *delayLine) CloseWrite() error {
	close(d.held)
	return nil
}

// WriteTo writes each chunk when it is due, until the line is closed or a write fails.
func (d *delayLine) WriteTo(w io.Writer) (total int64, err error) {
	for c := range d.held {
		for left := time.Until(c.due); left > 0; left = time.Until(c.due) {
			d.timer.sleep(left)
		}
		n, err := w.Write(c.data)
		total += int64(n)
		if err != nil {
			return total, err
		}
		d.free <- c.data[:0]
	}
	d.timer.close() // a second close is harmless
	return total, nil
}
