package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestGeneratedFilesAreUpToDate(t *testing.T) {
	want, err := generate("../..")
	require.NoError(t, err)
	names, err := filepath.Glob("../../typed_*_gen.go")
	require.NoError(t, err)
	require.Len(t, names, len(want))
	for _, name := range names {
		got, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Equal(t, string(want[filepath.Base(name)]), string(got), "run `go run ./internal/typedgen` in redis")
	}
}
