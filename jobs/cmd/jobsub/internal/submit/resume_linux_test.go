package submit_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// withFileSizeLimit calls f while no file of the process can grow beyond size.
func withFileSizeLimit(t *testing.T, size uint64, f func()) {
	var before syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before))
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: size, Max: before.Max}))
	defer func() { require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before)) }()
	f()
}

// If the disk has room again, the journal writes the intent that failed. Its lines were never sent,
// so they are not in doubt. The limit applies to the whole process, so the test is not parallel.
func TestABrieflyFullDiskLeavesNoLineInDoubt(t *testing.T) {
	d := newDiary(t)
	j, err := state.Open(d.path)
	require.NoError(t, err)
	require.NoError(t, j.Start(state.Origin{}))
	r, err := submit.New(submit.Options{Journal: j, Past: j.Past()})
	require.NoError(t, err)

	f := &fake{}
	withFileSizeLimit(t, 0, func() { _, err = r.Run(t.Context(), strings.NewReader(numbered(3)), f) })
	require.ErrorIs(t, err, syscall.EFBIG)
	require.NoError(t, j.Close())
	require.Empty(t, f.lines())

	_, err = d.run(numbered(3), f, submit.Options{})
	require.NoError(t, err)
	require.Equal(t, []int64{1, 2, 3}, f.lines())
}
