package procgroup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// These timeouts apply when background processes still hold the pipes after the command has exited.
const (
	flushWait = 500 * time.Millisecond // how long after the exit output is still collected, for filters such as tee
	linger    = 10 * time.Second       // how long after the exit the pipes stay open, so that short background tasks avoid SIGPIPE
)

// pipes feeds a command's input and collects its output. With the pipes of os/exec, Wait would also
// wait for every process that inherited them.
type pipes struct {
	childIn, childOut *os.File
	in, out           *os.File // each is closed by the goroutine that uses it
	eof               chan struct{}
	output            tail
}

func openPipes(maxOutput int) (p *pipes, err error) {
	p = &pipes{eof: make(chan struct{}), output: tail{limit: maxOutput}}
	if p.childIn, p.in, err = os.Pipe(); err != nil {
		return nil, err
	}
	if p.out, p.childOut, err = os.Pipe(); err != nil {
		return nil, errors.Join(err, p.childIn.Close(), p.in.Close())
	}
	go func() {
		defer close(p.eof)
		defer p.out.Close()
		_, _ = io.Copy(&p.output, p.out)
	}()
	return p, nil
}

// feed writes the command's input and closes the pipe.
func (p *pipes) feed(input []byte) {
	defer p.in.Close()
	_, _ = p.in.Write(input) // a command need not read its input
}

// finish returns the output of a command that has exited.
func (p *pipes) finish() []byte {
	_ = p.childIn.Close()
	_ = p.childOut.Close()
	_ = p.in.SetDeadline(time.Now().Add(linger))
	_ = p.out.SetDeadline(time.Now().Add(linger))
	select {
	case <-p.eof:
	case <-time.After(flushWait):
	}
	return p.output.bytes()
}

// tail keeps the last limit bytes written to it.
type tail struct {
	limit int
	mu    struct {
		sync.Mutex
		buf []byte
	}
}

// Write implements io.Writer.
func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	buf := append(t.mu.buf, b...)
	t.mu.buf = buf[max(0, len(buf)-t.limit):]
	return len(b), nil
}

func (t *tail) bytes() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return bytes.Clone(t.mu.buf)
}
