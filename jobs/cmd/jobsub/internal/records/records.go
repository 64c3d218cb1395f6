// Package records streams the rows of a CSV or TSV table, or the elements of a JSON array, as
// compact JSON values. Unlike encoding/csv and encoding/json it bounds the memory of one record and
// continues after one that is too long. A reader belongs to one goroutine.
package records

import (
	"bufio"
	"errors"
	"fmt"
	"io"
)

// ErrTooLong matches Record.Err for a record that exceeds the size limit.
var ErrTooLong = errors.New("line too long")

// Record is one row or element. Its slices are valid until the next one is read.
type Record struct {
	Number    int64  // 1-based: the line on which a row starts, or the position of an element
	Sum       uint64 // checksum of the input up to and including this record
	Data      []byte
	WithLF    []byte // Data with LF for each quoted CRLF of the row; nil if that is Data
	ID, Queue []byte // values of TableOptions.IDColumn and QueueColumn
	Due       []byte // value of TableOptions.DueColumn
	Unnamed   bool   // the row has a value in a column without a name
	Size      int    // the bytes of a row in the input
	Used      Remedy // the options without which a row would be corrupt, apart from AsIs
	Plain     bool   // no release has had a rule that doubts the row; set only if it was excused and Used is Encoding
	Doubt     error  // the record is usable, but probably a mistake; see RemedyOf
	Err       error  // the record is unusable, but the next one can be read
}

// Reader is a source of records.
type Reader interface {
	// Next returns io.EOF after the last record. With any other error, only Number is set.
	Next() (Record, error)
	// Buffered reports whether Next is unlikely to wait for input.
	Buffered() bool
}

// scanner collects up to max bytes of a record.
type scanner struct {
	in   *bufio.Reader
	max  int
	buf  []byte
	size int    // size of the record, including bytes that did not fit in buf
	sum  uint64 // FNV-1a checksum of the input so far; state files store it, so what is hashed must never change
}

func newScanner(r io.Reader, limit int) scanner {
	return scanner{in: bufio.NewReaderSize(r, 64<<10), max: limit, sum: 14695981039346656037}
}

// Buffered implements Reader.
func (s *scanner) Buffered() bool { return s.in.Buffered() > 1024+s.size }

func fnv(sum, v uint64) uint64 { return (sum ^ v) * 1099511628211 }

func (s *scanner) mix(v uint64) { s.sum = fnv(s.sum, v) }

func (s *scanner) reset() { s.buf, s.size = s.buf[:0], 0 }

func (s *scanner) add(c byte) {
	s.size++
	if s.size <= s.max {
		s.buf = append(s.buf, c)
	}
}

// byteSet is a set of byte values.
type byteSet [256]bool

// block returns the input that is available without waiting. It is valid until the next read.
func (s *scanner) block() []byte {
	b, _ := s.in.Peek(s.in.Buffered()) // cannot fail for buffered bytes
	return b
}

// hashUntil adds the bytes before the first one in stop to the checksum, and returns their number.
// Each step of the hash waits for the previous one, so the search costs no extra time.
func (s *scanner) hashUntil(block []byte, stop *byteSet) (n int) {
	sum := s.sum
	for ; n < len(block) && !stop[block[n]]; n++ {
		sum = fnv(sum, uint64(block[n]))
	}
	s.sum = sum
	return n
}

// take consumes b, which is the start of the current block, and adds it to the record.
func (s *scanner) take(b []byte) {
	s.buf = append(s.buf, b[:max(0, min(len(b), s.max-s.size))]...)
	s.size += len(b)
	_, _ = s.in.Discard(len(b)) // cannot fail for buffered bytes
}

func (s *scanner) checkSize() error {
	if s.size > s.max {
		return fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooLong, s.size, s.max)
	}
	return nil
}
