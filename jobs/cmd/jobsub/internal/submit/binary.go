package submit

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"
)

// This file detects binary input, which would yield meaningless fragments if split into lines.

var errBinary = fmt.Errorf("%w: it is binary data: save a workbook as CSV, export a database as CSV or NDJSON, unpack an archive, "+
	"or convert UTF-32, and UTF-16 without a byte order mark, to UTF-8", ErrNoJobs)

// sqlDump matches the banners of pg_dump, pg_dumpall, mysqldump and mariadb-dump, and the start of
// sqlite3's .dump. It is read-only.
var sqlDump = regexp.MustCompile(`^(--\r?\n-- PostgreSQL database (cluster )?dump\r?\n|-- (MySQL|MariaDB) dump \d+\.\d+|/\*M?!999999\\- |` +
	`PRAGMA foreign_keys=OFF;\r?\nBEGIN TRANSACTION;)`)

// formatHeader is the size in bytes of the start of a binary format, after which it may hold mostly text.
const formatHeader = 48

// checkText returns an ErrNoJobs if head, the start of the input, is binary data or an SQL dump.
// delimiter is the table's delimiter, or 0. A single NUL is text: bcp writes one for an empty string.
func checkText(head []byte, delimiter byte) error {
	start := bytes.ReplaceAll(head[:min(len(head), formatHeader)], []byte{0}, nil)
	switch {
	case bytes.HasPrefix(head, []byte(`{"`)): // a damaged line of NDJSON is only corrupt
	case sqlDump.Match(head):
		return fmt.Errorf("%w: it is an SQL dump of PostgreSQL, MySQL, MariaDB or SQLite; export its rows as CSV or NDJSON first", ErrNoJobs)
	case bytes.Contains(head, []byte{0, 0}), bytes.IndexByte(head[:min(len(head), 2)], 0) >= 0:
		return errBinary
	case isBinary(head, delimiter), countControls(start, delimiter) > 1 && isBinary(start, delimiter):
		return errBinary
	}
	return nil
}

// isTextWithNULs reports whether head would be plain text without the NUL bytes below its first line. An archive,
// or UTF-16, has some in that line too.
func isTextWithNULs(head []byte, delimiter byte) bool {
	_, rest, _ := bytes.Cut(head, []byte("\n"))
	nuls := bytes.Count(rest, []byte{0})
	return nuls > 0 && countControls(head, delimiter) == nuls && utf8.Valid(withoutLastRune(head))
}

// countControls counts the control characters other than white space, the ESC of colored logs and a
// table's delimiter.
func countControls(text []byte, delimiter byte) (n int) {
	for _, c := range text {
		isSpace, isDelimiter := c >= '\t' && c <= '\r', delimiter != 0 && c == delimiter
		if c < ' ' && c != 0x1b && !isSpace && !isDelimiter {
			n++
		}
	}
	return n
}

// isBinary reports whether head looks like binary data: it is invalid UTF-8, and over 1/32 of its
// bytes are control characters. In random data, about a tenth of the bytes are.
func isBinary(head []byte, delimiter byte) bool {
	return countControls(head, delimiter) > len(head)/32 && !utf8.Valid(withoutLastRune(head))
}

// withoutLastRune drops a final character that is not ASCII, since it may be cut off.
func withoutLastRune(text []byte) []byte {
	for i := len(text) - 1; i >= max(0, len(text)-utf8.UTFMax) && text[i] >= utf8.RuneSelf; i-- {
		if utf8.RuneStart(text[i]) {
			return text[:i]
		}
	}
	return text
}

// maxHead is how many bytes at the start of an input are examined.
const maxHead = 4096

// readHead returns the start of in, and a reader that yields the whole input from its beginning,
// including any read error err. It stops reading as soon as enough returns true, so that it does not
// delay a slow pipe.
func readHead(in io.Reader, enough func(head []byte) bool) (head []byte, all io.Reader, err error) {
	buf, filled := make([]byte, 64<<10), 0
	for err == nil && filled < maxHead && !enough(buf[:filled]) {
		var n int
		n, err = in.Read(buf[filled:])
		filled += n
	}
	if err != nil {
		in = failedReader{err}
	}
	return slices.Clone(buf[:min(filled, maxHead)]), io.MultiReader(bytes.NewReader(buf[:filled]), in), err
}

type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }
