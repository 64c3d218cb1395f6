package submit

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

// ErrLineTooLong reports a line longer than Options.MaxLine. The whole line is skipped, and reading
// continues with the next one.
var ErrLineTooLong = records.ErrTooLong

// lines splits a stream into lines at LF or CRLF. It drops a leading byte order mark and leaves
// other bytes unchanged. The last line needs no line ending. It holds at most one line of max
// bytes.
type lines struct {
	r    *bufio.Reader
	max  int
	n    int64 // lines returned so far
	long []byte
	sum  *xxhash.Digest // checksum of the lines returned so far; nil = disabled
}

func newLines(r io.Reader, max int) *lines {
	return &lines{r: bufio.NewReaderSize(r, 64<<10), max: max}
}

// buffered reports whether a complete line is buffered, so that next need not read from the stream.
func (l *lines) buffered() bool {
	n := l.r.Buffered()
	if n == 0 {
		return false
	}
	b, _ := l.r.Peek(n) // cannot fail: n bytes are buffered
	return bytes.IndexByte(b, '\n') >= 0
}

// next returns the next line and its number, counted from 1. The line is valid until the next call.
// The error is io.EOF at the end of the stream. ErrLineTooLong affects only this line, and comes
// with the beginning of the line. Any other error is a read error.
func (l *lines) next() (line []byte, number int64, err error) {
	if l.n == 0 {
		l.dropBOM()
	}
	l.long = l.long[:0]
	over := 0 // length so far of a line that exceeds max; 0 otherwise
	for {
		part, err := l.r.ReadSlice('\n')
		if l.sum != nil {
			_, _ = l.sum.Write(bytes.TrimSuffix(part, []byte("\n"))) // writing to a hash cannot fail
		}
		switch {
		case over > 0:
			over += len(part)
		case err == nil && len(l.long) == 0:
			line = part // the common case: no copy
		case len(l.long)+len(part) > l.max+2: // 2 bytes for CRLF
			over = len(l.long) + len(part)
			line, l.long = nil, append(l.long, part...)
		default:
			l.long = append(l.long, part...)
			line = l.long
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, l.n + 1, err
		}
		if err != nil && len(line) == 0 && over == 0 {
			return nil, l.n, io.EOF
		}
		l.n++
		if l.sum != nil {
			_, _ = l.sum.Write([]byte("\n")) // hash a missing final LF too, since the file may grow
		}
		line = trimEnd(line)
		if over > 0 || len(line) > l.max {
			err = fmt.Errorf("%w: %d bytes, the limit is %d", ErrLineTooLong, over+len(line), l.max)
			if over > 0 {
				line = l.long
			}
			return line, l.n, err
		}
		return line, l.n, nil
	}
}

func (l *lines) dropBOM() {
	if b, _ := l.r.Peek(3); bytes.Equal(b, utf8BOM) {
		_, _ = l.r.Discard(3) // cannot fail after Peek
	}
}

func trimEnd(line []byte) []byte {
	line = bytes.TrimSuffix(line, []byte("\n"))
	return bytes.TrimSuffix(line, []byte("\r"))
}
