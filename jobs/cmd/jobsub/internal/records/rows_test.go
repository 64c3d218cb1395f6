package records

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// splitRows describes each row of in, and the error that ends it.
func splitRows(in io.Reader, limit int) (all []string) {
	r := newRows(in, ',', limit)
	for {
		if err := r.next(); err != nil {
			return append(all, err.Error())
		}
		all = append(all, fmt.Sprintf("%d %q %v %v %d %x", r.line, r.fields, r.err, r.lastLine, r.size, r.sum))
	}
}

// Fields, errors and checksums do not depend on how much is buffered. The one-byte reader is the
// reference, since it bypasses the fast path and makes scanField parse every field.
func TestRowsDoNotDependOnBuffering(t *testing.T) {
	pieces := []string{",", ",", ",", "\n", "\n", "\r\n", "\r", `"`, `"q,"`, " ", "a", "word", "é", "\x00"}
	r := rand.New(rand.NewPCG(3, 4))
	for range tally.Count(500, 5000) {
		var text strings.Builder
		for range r.IntN(40) {
			text.WriteString(pieces[r.IntN(len(pieces))])
		}
		in, limit := text.String(), 1+r.IntN(30)
		want := splitRows(iotest.OneByteReader(strings.NewReader(in)), limit)
		cut := r.IntN(len(in) + 1)
		got := splitRows(io.MultiReader(strings.NewReader(in[:cut]), strings.NewReader(in[cut:])), limit)
		require.Equal(t, want, got, "%q, cut at %d, limit %d", in, cut, limit)
	}
}

// Jobs wait in a batch while Buffered is true, so it must be false if the next row needs more input.
func TestTableIsBufferedOnlyWithAWholeRow(t *testing.T) {
	for rest, want := range map[string]bool{
		"2,b\n": true, "\r\n2,\"b,\"\r\n": true,
		"": false, "2,b": false, "2,\"b\n": false, "\n\n": false, " ,\"\"\n": false, "\u00a0,\n": false, "id,name\n": false,
		"2\",\"b\n": false, "\"2\",\"b\"\"c\"\n": true,
	} {
		table, err := NewTable(strings.NewReader("id,name\n1,a\n"+rest), TableOptions{Delimiter: ',', HeaderLine: 1, Limit: 100, Notice: func(string) {}})
		require.NoError(t, err)
		_, err = table.Next()
		require.NoError(t, err)
		require.Equal(t, want, table.Buffered(), "%q", rest)
	}
}

func TestQuotedCRLFIsKeptOnlyInARowThatEndsInLF(t *testing.T) {
	const lf, crlf = `{"id":"1","text":"a\nb"}`, `{"id":"1","text":"a\u000d\nb"}`
	for _, tc := range []struct {
		end          string
		keep         bool
		data, withLF string
	}{{"\n", true, crlf, lf}, {"\r\n", true, lf, ""}, {"\n", false, lf, ""}} {
		for _, last := range []string{tc.end, ""} {
			table, err := NewTable(strings.NewReader("id,text"+tc.end+"1,\"a\r\nb\""+last), TableOptions{Limit: 100, KeepCRLF: tc.keep, Notice: func(string) {}})
			require.NoError(t, err)
			r, err := table.Next()
			require.NoError(t, err)
			require.Equal(t, []string{tc.data, tc.withLF}, []string{string(r.Data), string(r.WithLF)}, "%+v", tc)
		}
	}
}
