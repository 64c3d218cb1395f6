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

// ErrNoJobs means that the input is not in the expected format. None of it was submitted.
var ErrNoJobs = errors.New("the input cannot be read as jobs")

// arrayStart matches the start of a JSON array of objects. A leading [ is not enough, because log
// lines may start with one too.
var arrayStart = regexp.MustCompile(`^\[\s*(\{|$)`) // read-only

// checkFormat returns an ErrNoJobs that names the actual format if the input is clearly not in format
// f. Splitting such an input into lines would submit fragments of jobs. line is the first non-blank
// line, or only its beginning if whole is false. head is the start of the input. hasMore is called only
// before an error, to tell a record that has a list from a wrapper around one.
func checkFormat(head, line []byte, whole bool, f Format, hasMore func() bool) error {
	text := trim(line)
	switch {
	case f != FormatNDJSON:
		return nil
	case arrayStart.Match(text):
		return fmt.Errorf("%w: it is a JSON array; want one object per line (convert with jq -c '.[]'), or --format json", ErrNoJobs)
	case !bytes.HasPrefix(text, []byte("{")) && countControls(head, 0)+countControls(line, 0) > 0:
		return errBinary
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
		if fields["payload"] != nil || !arrayStart.Match(fields[name]) {
			continue
		}
		isElement := bytes.HasPrefix(trim(bytes.TrimPrefix(head, utf8BOM)), []byte("["))
		hasJobs := bytes.Contains(fields[name], []byte(`"payload"`))
		if isElement || !hasJobs && hasMore() {
			return fmt.Errorf("%w: its first record has %w", ErrNoJobs, errNoPayload)
		}
		return fmt.Errorf("%w: it is a JSON object with the list %q inside; want one object per line (convert with jq -c '.[%q][]'), or --raw to submit whole objects",
			ErrNoJobs, name, name)
	}
	return nil
}

// hasMore reads on, and reports whether the input has another record.
func (s *source) hasMore() bool {
	for {
		r, err := s.next()
		if err != nil || r.Err != nil || len(trim(r.Data)) > 0 {
			return err == nil
		}
	}
}
