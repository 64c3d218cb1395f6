package records

import (
	"bytes"
	"errors"
	"io"
	"slices"
)

var (
	errUnclosed = errors.New("a quoted field is not closed: the file is truncated or has a stray quote")
	errQuote    = errors.New(`text after a closing quote: write a quote inside a quoted field as ""`)
)

// rows splits delimited text as RFC 4180 does, with LF, CRLF or CR as the line end. A quote in the
// middle of an unquoted field is an ordinary character.
type rows struct {
	scanner
	delimiter byte
	special   byteSet // the bytes that can change the state inside a field
	noSum     bool    // the checksum is not needed
	crIsLF    bool    // see TableOptions.CRIsLF
	keepCRLF  bool    // see TableOptions.KeepCRLF
	lines     int64   // number of line endings consumed
	afterCR   bool
	onEmpty   func(line int64) // if not nil, it is called for each skipped row of empty cells
	oneColumn bool             // an empty line is such a row
	noHeader  bool             // the first row is data, so a CR may cut it before any LF is seen
	endsInCR  bool             // the last line end began with CR, so a quoted CRLF may be a converted LF
	endsInLF  bool             // a row has ended in LF or CRLF, so a lone CR is no usual line end

	// The current row.
	line, lastLine      int64
	fields              [][]byte // a quoted CRLF is LF here
	withCRLF            [][]byte // the fields as they are written, if the job keeps a quoted CRLF; otherwise nil
	err                 error
	cutBefore, cutAfter bool // a lone CR begins or ends the row, although other rows end in LF
	hasCRLF             bool // a quoted field has CRLF
	hasCR               bool // a quoted field has a lone CR
}

func newRows(in io.Reader, delimiter byte, limit int) rows {
	r := rows{scanner: newScanner(in, limit), delimiter: delimiter, special: byteSet{'"': true, '\r': true, '\n': true}}
	r.special[delimiter] = true
	return r
}

// readByte returns the next byte, converting CR and CRLF to LF.
func (r *rows) readByte() (byte, error) {
	c, err := r.in.ReadByte()
	if r.afterCR && c == '\n' {
		c, err = r.in.ReadByte()
	}
	r.afterCR = c == '\r'
	if r.afterCR || c == '\n' {
		r.lines++
		return '\n', nil
	}
	return c, err
}

// skipTo discards the lines before the given one, whatever quotes they contain.
func (r *rows) skipTo(line int64) (err error) {
	for err == nil && r.lines+1 < line {
		_, err = r.readByte()
	}
	return err
}

// next reads the next row, skipping rows whose fields are all blank.
func (r *rows) next() error {
	for {
		r.endsInLF = r.endsInLF || r.afterCR && r.peek(0) == '\n'
		r.cutBefore, r.hasCR = r.cutAfter, false
		r.hasCRLF, r.withCRLF = false, nil
		isCell := r.oneColumn && (!r.afterCR || r.peek(0) != '\r') // CR CR LF is one line end
		r.reset()
		r.line = r.lines + 1
		r.fields = r.fields[:0]
		r.err = nil
		r.lastLine = r.line
		r.mix(uint64(r.line))
		var err error
		for more := true; more; {
			more = r.takePlainFields()
			if more {
				more, err = r.scanField()
			}
		}
		if err != nil && err != io.EOF {
			return err
		}
		if r.size > r.max {
			r.err = r.checkSize()
		}
		r.endsInLF = r.endsInLF || err == nil && !r.afterCR
		if err == nil {
			r.endsInCR = r.afterCR
		}
		if r.hasCRLF {
			r.setCRLFAside()
		}
		if r.err != nil || width(r.fields) > 0 {
			r.checkLineEnd()
			return nil
		}
		if r.onEmpty != nil && (r.size > 0 || isCell && err == nil) {
			r.onEmpty(r.line)
		}
		if err != nil {
			return err
		}
	}
}

// setCRLFAside makes each quoted CRLF an LF, so that every judgment of the row is the same for both.
func (r *rows) setCRLFAside() {
	if !r.endsInCR {
		r.withCRLF = slices.Clone(r.fields)
	}
	for i, field := range r.fields {
		r.fields[i] = bytes.ReplaceAll(field, []byte("\r\n"), []byte("\n"))
	}
}

// peek returns the byte at that distance, or 0 beyond the end of the input.
func (r *rows) peek(distance int) byte {
	b, err := r.in.Peek(distance + 1) // a read error recurs
	if err != nil {
		return 0
	}
	return b[distance]
}

// checkLineEnd judges the lone CRs of the current row. In a file with CR line ends, those in quoted
// fields are line breaks. In any other they are data, and one outside of quotes cuts a row in two.
func (r *rows) checkLineEnd() {
	if r.noHeader && r.afterCR {
		r.endsInLF = r.endsInLF || firstRowEndsInLF(r.block())
	}
	r.noHeader, r.cutAfter = false, false
	if !r.endsInLF && !r.hasCR {
		return
	}

	var next byte                                            // after a final CR
	for n := 0; r.afterCR && (n == 0 || next == '\r'); n++ { // some writers end a line with CR CR LF
		next = r.peek(n)
	}
	switch {
	case next == '\n':
	case r.endsInLF:
		r.cutAfter = next != 0
	case r.afterCR || r.line > 1:
		for i, field := range r.fields {
			r.fields[i] = bytes.ReplaceAll(field, []byte("\r"), []byte("\n"))
		}
	}
}

// firstRowEndsInLF reports whether the first line end outside of quotes is LF or CRLF.
func firstRowEndsInLF(text []byte) bool {
	quoted := false
	for i, c := range text {
		quoted = quoted != (c == '"')
		if !quoted && (c == '\n' || c == '\r') {
			return bytes.HasPrefix(bytes.TrimLeft(text[i:], "\r"), []byte("\n"))
		}
	}
	return false
}

// takePlainFields is the fast path of scanField. It appends the next fields of the row as long as
// they are fully buffered, contain no quote and fit the size limit. It reports whether another field
// follows.
func (r *rows) takePlainFields() (more bool) {
	block := r.block()
	at := 0
	if r.afterCR && len(block) > 0 && block[0] == '\n' {
		at, r.afterCR = 1, false
	}
	for more = true; more; {
		rest, sum := block[at:], r.sum
		n := r.hashUntil(rest, &r.special)
		if n == len(rest) || rest[n] == '"' || r.size+n > r.max {
			r.sum = sum
			break
		}
		start := len(r.buf)
		r.buf = append(r.buf, rest[:n]...)
		r.fields = append(r.fields, r.buf[start:])
		r.size += n
		r.mix(256)
		r.afterCR = rest[n] == '\r'
		more = rest[n] == r.delimiter
		if more {
			r.size++
		} else {
			r.lines++
		}
		at += n + 1
	}
	_, _ = r.in.Discard(at) // cannot fail for buffered bytes
	return more
}

// scanField appends one field to the row and reports whether another follows.
func (r *rows) scanField() (more bool, err error) {
	const (
		leading = iota // only spaces so far
		plain
		quoted
		quote  // just after a quote in a quoted field
		closed // in spaces after the closing quote
	)
	start := len(r.buf)
	firstLine := r.lines
	state := leading
	end := 0
	for {
		if state == plain || state == quoted {
			block, n := r.block(), 0
			if state == quoted && r.noSum {
				n = quotedLen(block)
			} else {
				n = r.hashUntil(block, &r.special)
			}
			if n > 0 {
				r.afterCR = false
				r.take(block[:n])
			}
		}
		c, err := r.readByte()
		if err == io.EOF && state == quoted {
			return false, errUnclosed
		}
		if err != nil || state != quoted && (c == '\n' || c == r.delimiter) {
			field := r.buf[start:]
			if r.size <= r.max {
				if state >= quote {
					field = unquote(r.buf[start:end])
				}
				r.fields = append(r.fields, field)
			}
			more = err == nil && c == r.delimiter
			if more {
				r.size++
			}
			r.mix(256)
			return more, err
		}
		switch quotedCR := state == quoted && r.afterCR; {
		case quotedCR && !r.crIsLF && r.peek(0) != '\n':
			r.add('\r')
			r.hasCR = true
		case quotedCR && r.keepCRLF:
			r.add('\r')
			r.add('\n')
			r.hasCRLF = true
		default:
			r.add(c)
		}
		r.mix(uint64(c))
		switch {
		case state == plain:
		case state == quoted:
			if c == '"' {
				state, end = quote, len(r.buf)-1
				r.lastLine = r.lines + 1
			}
		case c == '"' && state != closed:
			state = quoted
		case c == ' ':
			if state == quote {
				state = closed
			}
		case r.lines > firstLine:
			return false, errUnclosed // a stray quote may have joined several rows into this field
		default:
			if state != leading && r.delimiter != '\t' { // many TSV writers never quote
				r.err = errQuote
			}
			state = plain
		}
	}
}

// quotedLen returns the length of a prefix of block that has no quote and no line end. It looks only
// a little ahead, because a field of many lines is searched again after each of them.
func quotedLen(block []byte) int {
	block = block[:min(len(block), 512)]
	for _, c := range [...]byte{'"', '\n', '\r'} {
		if i := bytes.IndexByte(block, c); i >= 0 {
			block = block[:i]
		}
	}
	return len(block)
}

// unquote decodes a quoted field in place. field must include the opening quote but not the closing
// one, and all other quotes must be doubled.
func unquote(field []byte) []byte {
	field = field[bytes.IndexByte(field, '"')+1:]
	out := field[:0]
	for {
		i := bytes.IndexByte(field, '"')
		if i < 0 {
			return append(out, field...)
		}
		out, field = append(out, field[:i+1]...), field[i+2:]
	}
}

// width is the number of fields without the blank ones at the end.
func width(fields [][]byte) int {
	n := len(fields)
	for n > 0 && len(bytes.TrimSpace(fields[n-1])) == 0 {
		n--
	}
	return n
}
