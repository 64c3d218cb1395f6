package submit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
)

// ErrNoJobs: the input is something else than the jobs that were expected, and none of it was submitted.
var ErrNoJobs = errors.New("the input cannot be read as jobs")

// packed is how files begin that hold others. Never written.
var packed = []struct{ head, is string }{
	{"\x1f\x8b", "gzip data"},
	{"\x28\xb5\x2f\xfd", "zstd data"},
	{"\xfd7zXZ\x00", "xz data"},
	{"PK\x03\x04", "a zip archive, or a spreadsheet workbook"},
}

// arrayStart is how an array of objects begins. A line of a log may begin with [ as well.
var arrayStart = regexp.MustCompile(`^\[\s*(\{|$)`) // never written

// foreign says what an input is that is no jobs, by its first line that is not blank, or the beginning of that when it
// is not whole. The lines of such an input are pieces of jobs.
func foreign(line []byte, whole bool, f Format) error {
	for _, p := range packed {
		if bytes.HasPrefix(line, []byte(p.head)) {
			return fmt.Errorf("%w: it is %s; unpack or export it to a text file first", ErrNoJobs, p.is)
		}
	}
	if utf16(line) {
		return fmt.Errorf("%w: it is UTF-16, as some Windows programs save text; want UTF-8 (convert with iconv -f UTF-16 -t UTF-8)", ErrNoJobs)
	}
	text := trim(line)
	switch {
	case f != FormatNDJSON:
		return nil
	case arrayStart.Match(text):
		return fmt.Errorf("%w: it is a JSON array; want one object per line (convert with jq -c '.[]'), or --format json", ErrNoJobs)
	case !bytes.HasPrefix(text, []byte("{")):
		return fmt.Errorf("%w: its first line is not a JSON object: %.40q; want NDJSON, or --format lines, which makes "+
			"each line the payload of a job, or --format csv for a table", ErrNoJobs, text)
	case !whole:
		return nil
	}
	var fields map[string]json.RawMessage
	err := json.NewDecoder(bytes.NewReader(text)).Decode(&fields)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: its first JSON object spans several lines; want one object per line (convert with jq -c .), or --format json",
			ErrNoJobs)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if fields["payload"] == nil && arrayStart.Match(fields[name]) {
			return fmt.Errorf("%w: it is a JSON object with the list %q inside; want one object per line (convert with jq -c '.[%q][]'), or --raw to submit whole objects",
				ErrNoJobs, name, name)
		}
	}
	return nil
}

// utf16 says whether text begins with a byte order mark of UTF-16, or with a character that only takes two bytes there.
func utf16(text []byte) bool {
	return len(text) > 1 && (text[0]|text[1] == 0xff && text[0]&text[1] == 0xfe || (text[0] == 0) != (text[1] == 0))
}
