package submit

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadingAJobDoesNotAllocate(t *testing.T) {
	const object = `{"payload": {"a": ["caf\u00e9", 1]}, "id": "\u00e9"}`
	for name, c := range map[string]struct {
		o            Options
		head, record string
	}{
		"NDJSON": {Options{Format: FormatNDJSON}, "", object + "\n"},
		"raw":    {Options{Format: FormatNDJSON, Input: Input{Raw: true}}, "", object + "\n"},
		"array":  {Options{Format: FormatJSON}, "[", object + ",\n"},
		"CSV":    {Options{Format: FormatCSV, Input: Input{Table: Table{Windows1252: true}}}, "a,b\n", "1,\"\xe9 \"\"x\"\"\"\n"},
	} {
		c.o.MaxLine = 1000
		s, p := newSource(strings.NewReader(c.head+strings.Repeat(c.record, 200)), c.o, true), newParser(c.o)
		require.Zero(t, testing.AllocsPerRun(100, func() {
			r, err := s.next()
			require.NoError(t, err)
			_, _, err = p.record(&r)
			require.NoError(t, err)
		}), name)
	}
}
