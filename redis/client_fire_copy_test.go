package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Interceptors read a fired command after its caller may have reused the original.
func TestFiredCopySurvivesReset(t *testing.T) {
	for _, size := range []int{10, 200, 20_000} {
		cmd := Set("k", strings.Repeat("v", size))
		want, err := cmd.AppendRequest(nil)
		require.NoError(t, err)
		var fired firedCmd
		fired.load(cmd)
		cmd.Reset("PING")
		got, err := fired.cmd.AppendRequest(nil)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
