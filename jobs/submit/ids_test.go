package submit

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Regression test: IDs that differed only in invalid UTF-8 were decoded to the same ID, so all but
// one of their jobs were lost.
func TestInvalidUTF8InIDMakesTheLineCorrupt(t *testing.T) {
	for _, line := range []string{"{\"id\":\"\xff\",\"payload\":1}", `{"id":"\ud800","payload":1}`} {
		p := parser{format: FormatNDJSON}
		_, ok, err := p.parse([]byte(line), 1)
		require.True(t, ok)
		require.ErrorContains(t, err, "not valid UTF-8", "%q", line)
	}
}
