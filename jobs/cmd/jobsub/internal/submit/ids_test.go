package submit

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInvalidUTF8InIDMakesTheLineCorrupt(t *testing.T) {
	for _, line := range []string{"{\"id\":\"\xff\",\"payload\":1}", `{"id":"\ud800","payload":1}`} {
		p := parser{format: FormatNDJSON}
		_, ok, err := p.parse([]byte(line), 1)
		require.True(t, ok)
		require.ErrorContains(t, err, "not valid UTF-8", "%q", line)
	}
}
