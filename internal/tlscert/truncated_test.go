package tlscert

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachCutInABlockAfterACommentIsFound(t *testing.T) {
	const block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"
	for n := range len(block) + 1 {
		text := block + "\n# the issuer\n" + block[:n]
		require.Equal(t, n > 0 && n < len(block), isTruncated([]byte(text)), text)
	}
	require.False(t, isTruncated([]byte(block+"\n---\n")), "a whole line was not cut")
	require.True(t, isTruncated([]byte(block+"\n-----BEG\n")), "a newline was added after the cut")
	require.True(t, isTruncated([]byte(block+"\n-----BEG\n"+block)), "a cut file was joined with another")
}
