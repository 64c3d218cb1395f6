package redis

import (
	"flag"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var fullSize = flag.Bool("redis.full", false, "run the seeded and volume tests at their full size")

// sized returns the size of a randomized or high-volume test: the full argument if the -redis.full
// flag is set, and otherwise the short argument.
func sized(short, full int) int {
	if *fullSize {
		return full
	}
	return short
}

const ok = "+OK\r\n"

// encoded parses raw as requests, and returns each as a line of space-separated arguments.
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
