package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestASecondDestinationIsRefused(t *testing.T) {
	r, dir := newListRig(t), t.TempDir()
	for flag, values := range map[string][2]string{
		"--queue": {"a", "b"}, "--queue-column": {"a", "b"}, "--id-column": {"a", "b"},
		"--resume": {filepath.Join(dir, "a"), filepath.Join(dir, "b")}, "--report": {filepath.Join(dir, "c"), filepath.Join(dir, "d")},
	} {
		code, output := r.load("rows.csv", "a,b\n1,2\n", flag, values[0], flag, values[1])
		assert.Equal(t, exitFailed, code, flag)
		assert.Contains(t, output, "given twice", flag)
	}
	require.Equal(t, "0", r.Text("DBSIZE"))

	code, _, errs := jobsub("", "list", "--to", "jobd://127.0.0.1:1", "--to", "jobd://127.0.0.1:2", "--state", "invalid")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "given twice")

	code, output := r.load("rows.csv", "a,b\n1,2\n", "--queue", "a", "--queue", "a", "--window", "1", "--window", "2")
	require.Equal(t, exitDone, code, output)
}
