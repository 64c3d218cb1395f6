package tlscert_test

import (
	"log/slog"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/internal/tlscert"
)

// The previous certificate stays in use while a renewed chain is only partly written.
func TestPartialFileKeepsThePreviousPair(t *testing.T) {
	old, renewed := testserver.NewCertificate(t), testserver.NewCertificate(t)
	read := func(name string) []byte {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		return b
	}
	files, err := tlscert.NewPair(old.CertFile, old.KeyFile).Open(os.ReadFile)
	require.NoError(t, err)
	first, leaf := files.Loaded(), read(renewed.CertFile)
	chain := slices.Concat(leaf, read(old.CertFile))
	var levels []slog.Level
	log := func(level slog.Level, _ string, _ ...any) { levels = append(levels, level) }

	require.NoError(t, os.WriteFile(old.KeyFile, read(renewed.KeyFile), 0o600))
	require.Same(t, first, files.Current(log))
	require.Same(t, first, files.Current(log))
	require.Equal(t, []slog.Level{slog.LevelError}, levels, "a cause is logged once")
	for _, n := range []int{0, 5, len(leaf) / 2, len(leaf) + 3, len(leaf) + 100, len(chain) - 4} {
		require.NoError(t, os.WriteFile(old.CertFile, chain[:n], 0o600))
		require.Same(t, first, files.Current(log), "%d bytes", n)
	}
	require.NoError(t, os.Remove(old.CertFile))
	require.Same(t, first, files.Current(log))
	require.NoError(t, os.WriteFile(old.CertFile, chain, 0o600))
	require.Len(t, files.Current(log).Certificate, 2)
	require.Equal(t, slog.LevelInfo, levels[len(levels)-1])
}
