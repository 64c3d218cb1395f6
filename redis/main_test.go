package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const ok = "+OK\r\n"

// encoded is what a command puts on the wire, as words, one line per request.
func encoded(t *testing.T, raw []byte) []string {
	var out []string
	for len(raw) > 0 {
		words, n, err := scripted.ParseRequest(raw)
		require.NoError(t, err)
		require.Positive(t, n)
		out, raw = append(out, strings.Join(words, " ")), raw[n:]
	}
	return out
}
