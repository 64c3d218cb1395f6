package submit

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// Decode decompresses gzip data and converts UTF-16 with a byte order mark to UTF-8. Other input
// passes through. Nothing is read before the first Read, and Close closes in.
func Decode(in io.ReadCloser) io.ReadCloser {
	return &decoded{Closer: in, raw: bufio.NewReader(&gunzip{in: bufio.NewReaderSize(in, 64<<10)})}
}

// decoded keeps UTF-8 away from the converter, which would copy it, and hold back a short first line.
type decoded struct {
	io.Closer
	raw     *bufio.Reader
	text    io.Reader // nil before the first Read
	isUTF16 bool
}

func (d *decoded) Read(p []byte) (int, error) {
	if d.text == nil {
		mark, _ := d.raw.Peek(2) // a read error recurs
		d.text, d.isUTF16 = d.raw, string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff"
		if d.isUTF16 {
			d.text = textfile.NewReader(d.raw)
		}
	}
	return d.text.Read(p)
}

// gunzip decompresses its input if that is gzip data. Errors are sticky.
//
// klauspost/compress is no substitute here: it reports some truncated headers as a clean end.
type gunzip struct {
	in     *bufio.Reader
	out    io.Reader
	packed bool
	err    error
}

func (g *gunzip) Read(p []byte) (n int, err error) {
	if g.out == nil {
		g.out = g.in
		head, err := g.in.Peek(2)
		g.packed = string(head) == "\x1f\x8b"
		if g.packed {
			g.out, g.err = gzip.NewReader(g.in)
		} else if err != io.EOF || len(head) == 0 {
			g.err = err
		}
	}
	if g.err == nil {
		n, g.err = g.out.Read(p)
	}
	switch {
	case !g.packed || g.err == nil || g.err == io.EOF:
		return n, g.err
	case errors.Is(g.err, io.ErrUnexpectedEOF):
		return n, fmt.Errorf("the gzip data is truncated: %w", g.err)
	}
	return n, fmt.Errorf("the gzip data is damaged: %w", g.err)
}

// ErrHalfLine means that the last line was not sent, because its writer may not have finished it.
var ErrHalfLine = errors.New("the line has no end, and the file is still being written")

// wholeLines returns ErrHalfLine in place of io.EOF if a growing input ends within a line.
type wholeLines struct {
	in     io.Reader
	grown  func() bool
	inLine bool
}

func (w *wholeLines) Read(p []byte) (int, error) {
	n, err := w.in.Read(p)
	if n > 0 {
		w.inLine = p[n-1] != '\n' && p[n-1] != '\r'
	}
	if err == io.EOF && w.inLine && w.grown() {
		err = ErrHalfLine
	}
	return n, err
}

// crLines converts CR line ends to LF if the first limit bytes contain a CR and no LF. In any other
// input a lone CR is data.
type crLines struct {
	in               io.Reader
	limit            int
	head             []byte // bytes read ahead to detect the line ending
	err              error  // read error to return once head is consumed
	started, convert bool
	afterCR          bool
}

func newCRLines(in io.Reader, maxLine int) *crLines {
	return &crLines{in: in, limit: max(maxLine+2, 64<<10)}
}

func (c *crLines) detect(scratch []byte) {
	c.started = true
	for c.err == nil && len(c.head) < c.limit {
		var n int
		n, c.err = c.in.Read(scratch[:min(len(scratch), c.limit-len(c.head))])
		c.head = append(c.head, scratch[:n]...)
		if bytes.IndexByte(scratch[:n], '\n') >= 0 {
			return
		}
	}
	c.convert = bytes.IndexByte(bytes.TrimSuffix(c.head, []byte("\r")), '\r') >= 0
}

func (c *crLines) Read(p []byte) (n int, err error) {
	if !c.started && len(p) > 0 {
		c.detect(p)
	}
	switch {
	case len(c.head) > 0:
		n = copy(p, c.head)
		c.head = c.head[n:]
	case c.err != nil:
		return 0, c.err
	default:
		n, err = c.in.Read(p)
	}
	if !c.convert {
		return n, err
	}
	out := p[:0]
	for _, b := range p[:n] {
		if b == '\r' {
			out = append(out, '\n')
		} else if b != '\n' || !c.afterCR {
			out = append(out, b)
		}
		c.afterCR = b == '\r'
	}
	return len(out), err
}
