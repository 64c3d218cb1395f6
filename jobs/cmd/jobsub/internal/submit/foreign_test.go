package submit_test

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// inUTF16 encodes text as UTF-16 in the given byte order, without a byte order mark.
func inUTF16(order binary.AppendByteOrder, text string) (s string) {
	for _, unit := range utf16.Encode([]rune(text)) {
		s += string(order.AppendUint16(nil, unit))
	}
	return s
}

func gzipped(t *testing.T, text string) string {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, err := w.Write([]byte(text))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return b.String()
}

func TestNonNDJSONInputIsIdentifiedAndRejectedBeforeSubmitting(t *testing.T) {
	jobs := "{\"id\":\"a\",\"payload\":1}\n{\"id\":\"b\",\"payload\":2}\n"
	for in, want := range map[string]string{
		"[{\"payload\":1},{\"payload\":2}]\n":                                "JSON array; want one object per line (convert with jq -c '.[]'",
		"\n[\n{\"payload\":1},\n{\"payload\":2}\n]\n":                        "JSON array",
		"[" + strings.Repeat("{\"payload\":1},\n", 3) + "]":                  "JSON array",
		"[{\"payload\":\"" + strings.Repeat("x", 2000) + "\"}]":              "JSON array", // longer than MaxLine
		"{\n  \"id\": \"a\",\n  \"payload\": 1\n}\n{\n  \"payload\": 2\n}\n": "spans several lines; want one object per line (convert with jq -c .",
		"{\"jobs\":[\n{\"payload\":1},\n{\"payload\":2}\n]}\n":               "spans several lines",
		"{\"n\":2,\"jobs\":[{\"payload\":1},{\"payload\":2}]}\n":             `the list "jobs" inside; want one object per line (convert with jq -c '.["jobs"][]'`,
		"id,queue,payload\na,q,1\n":                                          `not a JSON object: "id,queue,payload"; want NDJSON, or --format lines`,
		"# jobs of today\n" + jobs:                                           "not a JSON object",
		"\xff\xfe" + inUTF16(binary.LittleEndian, jobs):                      "UTF-16",
		"\xfe\xff" + inUTF16(binary.BigEndian, jobs):                         "UTF-16",
		inUTF16(binary.LittleEndian, jobs):                                   "UTF-16",
		inUTF16(binary.BigEndian, jobs):                                      "UTF-16",
		gzipped(t, jobs):                                                     "unpack an archive",
		"PK\x03\x04\x14\x00\x00\x00\n":                                       "save a workbook as CSV",
	} {
		f := &fake{}
		a, err := run(t, in, f, submit.Options{Format: submit.FormatNDJSON, MaxLine: 1000})
		require.ErrorIs(t, err, submit.ErrNoJobs, "%q", in)
		require.ErrorContains(t, err, want)
		require.Empty(t, f.mu.calls, "%q", in)
		require.Zero(t, a.Accepted+a.Corrupt+a.Lines)

		_, err = run(t, in, f, submit.Options{MaxLine: 1000})
		if text := strings.Contains(want, "JSON") || strings.Contains(want, "whole") || strings.Contains(want, "line"); text {
			require.NoError(t, err, "lines were asked for: %q", in)
			continue
		}
		require.ErrorContains(t, err, want, "no text has lines")
		require.Empty(t, f.mu.calls, "%q", in)
	}
}

func TestRecordsWithAListAreNoWrapper(t *testing.T) {
	const order, page = `{"order":1,"items":[{"sku":"a"}]}`, `{"jobs":[{"payload":1}]}`
	for _, c := range []struct {
		in      string
		format  submit.Format
		wrapper bool
	}{
		{order + "\n\n" + order + "\n", submit.FormatNDJSON, false},
		{"[" + order + "," + order + "]", submit.FormatJSON, false},
		{"[" + order + "]", submit.FormatJSON, false},
		{"[" + page + "]", submit.FormatJSON, false},
		{page, submit.FormatJSON, true},
		{order + "\n\n", submit.FormatNDJSON, true},
		{page + "\n" + page + "\n", submit.FormatNDJSON, true},
	} {
		_, err := run(t, c.in, &fake{}, submit.Options{Format: c.format})
		require.ErrorIs(t, err, submit.ErrNoJobs, c.in)
		require.ErrorContains(t, err, "--raw")
		require.Equal(t, c.wrapper, strings.Contains(err.Error(), "jq "), c.in)
	}
}

func TestNDJSONAcceptsByteOrderMarkAndCRLF(t *testing.T) {
	f := &fake{}
	a, err := run(t, "\xef\xbb\xbf\r\n{\"payload\":1}\r\n\r\n\xef\xbb\xbf{\"payload\":[{}]}", f, submit.Options{Format: submit.FormatNDJSON})
	require.NoError(t, err)
	require.Equal(t, []string{"1", "[{}]"}, f.payloads())
	require.Zero(t, a.Corrupt)
}

// Lines that --from-line skips, such as a header, do not affect the check of the input's format.
func TestSkippedLinesDoNotAffectFormatCheck(t *testing.T) {
	f := &fake{}
	_, err := run(t, "# jobs\n"+strings.Repeat("x", 2000)+"\n{\"payload\":1}\n", f,
		submit.Options{Format: submit.FormatNDJSON, FromLine: 3, MaxLine: 1000})
	require.NoError(t, err)
	require.Equal(t, []int64{3}, f.lines())
}
