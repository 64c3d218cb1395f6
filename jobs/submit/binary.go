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

const (
	unpack = "unpack or export it to a text file first"
	export = "export its rows as CSV or NDJSON first"
)

var errBinary = fmt.Errorf("%w: it is binary data in an unknown format; %s", ErrNoJobs, unpack)

// signatures lists the magic numbers of binary formats, with their offsets. It is read-only.
var signatures = []struct {
	at                int
	magic, is, advice string
}{
	{0, "\x1f\x8b", "gzip data", unpack},
	{0, "\x28\xb5\x2f\xfd", "zstd data", unpack},
	{0, "\x50\x2a\x4d\x18", "zstd data", unpack}, // a skippable frame, as pzstd writes first
	{0, "\xfd7zXZ\x00", "xz data", unpack},
	{0, "\x5d\x00\x00", "lzma data", unpack},
	{0, "BZh", "bzip2 data", unpack},
	{0, "\x04\x22\x4d\x18", "lz4 data", unpack},
	{0, "\x02\x21\x4c\x18", "lz4 data", unpack},
	{0, "\xff\x06\x00\x00sNaPpY", "Snappy data", unpack},
	{0, "\x89LZO\x00", "lzop data", unpack},
	{0, "LZIP", "lzip data", unpack},
	{0, "\x1f\x9d", "data of compress (.Z)", unpack},
	{0, "x\x9c", "zlib data", unpack},
	{0, "x\xda", "zlib data", unpack},
	{0, "PK\x03\x04", "a zip archive, or a spreadsheet workbook", unpack},
	{0, "7z\xbc\xaf\x27\x1c", "a 7z archive", unpack},
	{0, "Rar!\x1a\x07", "a RAR archive", unpack},
	{257, "ustar\x00", "a tar archive", unpack},
	{257, "ustar  \x00", "a tar archive", unpack},
	{0, "\xd0\xcf\x11\xe0", "an Excel workbook (.xls), or another Office file", export},
	{0, "PAR1", "a Parquet file", export},
	{0, "PARE", "an encrypted Parquet file", export},
	{0, "ORC", "an ORC file", export},
	{0, "Obj\x01", "an Avro file", export},
	{0, "ARROW1", "an Arrow (Feather) file", export},
	{0, "FEA1", "a Feather file", export},
	{0, "\xff\xff\xff\xff", "an Arrow stream", export},
	{0, "\x89HDF", "an HDF5 file", export},
	{0, "PGDMP", "a PostgreSQL dump of pg_dump", export},
	{0, "PGCOPY\n\xff", "PostgreSQL's binary COPY format", export},
	{0, "SQLite format 3\x00", "an SQLite database", export},
	{8, "DUCK", "a DuckDB database", export},
	{0, "\xfebin", "a MySQL binary log", export},
	{0, "XBSTCK01", "an xbstream backup of MySQL", export},
	{0, "REDIS0", "a Redis dump (RDB)", export},
	{0, "VALKEY0", "a Valkey dump (RDB)", export},
	{0, "\x6d\xe2\x99\x81", "a MongoDB archive of mongodump", export},
	{5, "_id\x00", "BSON, as mongodump writes it", export},
}

// sqlDump matches the banners of pg_dump, pg_dumpall, mysqldump and mariadb-dump, and the start of
// sqlite3's .dump. It is read-only.
var sqlDump = regexp.MustCompile(`^(--\r?\n-- PostgreSQL database (cluster )?dump\r?\n|-- (MySQL|MariaDB) dump \d+\.\d+|/\*M?!999999\\- |` +
	`PRAGMA foreign_keys=OFF;\r?\nBEGIN TRANSACTION;)`)

// wordLike matches a magic number that could also begin a text file, including a file with ^A as its
// field delimiter. It is read-only.
var wordLike = regexp.MustCompile(`^\w+\x01?$`)

// checkSignature returns an ErrNoJobs that names the format if head, the start of the input, has the
// signature of a known binary format or SQL dump. delimiter is the table's delimiter, or 0.
func checkSignature(head []byte, delimiter byte) error {
	if sqlDump.Match(head) {
		return fmt.Errorf("%w: it is an SQL dump of PostgreSQL, MySQL, MariaDB or SQLite; %s", ErrNoJobs, export)
	}
	for _, s := range signatures {
		if len(head) < s.at || !bytes.HasPrefix(head[s.at:], []byte(s.magic)) {
			continue
		}
		if wordLike.MatchString(s.magic) && isText(head) {
			continue
		}
		// Text in another encoding may also begin like a magic number, but control characters seldom follow.
		distinct := len(s.magic) >= 4 && !utf8.ValidString(s.magic)
		if distinct || countControls(head[s.at:min(len(head), s.at+64)], delimiter) > 0 {
			return fmt.Errorf("%w: it is %s; %s", ErrNoJobs, s.is, s.advice)
		}
	}
	return nil
}

// isText reports whether head is UTF-8 without a NUL.
func isText(head []byte) bool {
	return bytes.IndexByte(head, 0) < 0 && utf8.Valid(withoutLastRune(head))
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
